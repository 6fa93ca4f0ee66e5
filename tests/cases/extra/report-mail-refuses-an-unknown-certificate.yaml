id: mail-refuses-an-unknown-certificate
source: house rule
kind: report
like: mail-starttls-login
input:
  smtp: STARTTLS + AUTH
  trusted: false
expected:
  mails: 0
  logins: 0
  password_never_logged: true
why: The password is sent only to a verified server.
