id: mail-html-has-plain-text
source: house rule
kind: report
like: mail-has-date-and-message-id
input:
  report: mail
  html: true
  job:
    command: printf '<b>disk full</b>' >&2; exit 1
expected:
  headers:
  - Date
  - Message-ID
  - MIME-Version
  parts:
  - text/plain
  - text/html
  html_contains: '&lt;b&gt;disk full&lt;/b&gt;'
why: Output is escaped in HTML, and some mail clients show only plain text.
