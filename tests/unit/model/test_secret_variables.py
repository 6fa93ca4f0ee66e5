"""Which variables of real environments are masked in output."""

import pytest

from cronstable.model.redaction import Mask, contains_secret
from cronstable.model.secret_names import is_secret_variable, looks_secret

READABLE = {
    "login shell": """PWD=/srv OLDPWD=/usr PWD=/builds/x7Kq9_2b/shop HOME=/root XAUTHORITY=/home/ann/.Xauthority
        SSH_AUTH_SOCK=/private/tmp/ssh-XXXXa8Bc2d/agent.4711 SSH_ASKPASS=/usr/bin/ssh-askpass SSH_ASKPASS_REQUIRE=force
        PASSWORD_STORE_DIR=~/.password-store PGPASSFILE=~/.pgpass SSH_KEY=/home/ann/.ssh/id_ed25519""",
    "systemd": "CREDENTIALS_DIRECTORY=/run/credentials/cronstable.service NOTIFY_SOCKET=/run/systemd/notify",
    "python image": """GPG_KEY=7169605F62C751356D054A26A821E680E5FA6305 PYTHON_VERSION=3.12.1 PYTHONUNBUFFERED=true
        PYTHON_GET_PIP_URL=https://example.org/raw/4cfa4081d272/get-pip.py""",
    "kubernetes": """SECRET_SERVICE_PORT=8080 TOKEN_API_SERVICE_HOST=10.96.0.12 TOKEN_API_SERVICE_HOST=fd00:10:96::c
        AUTH_SERVICE_PORT_HTTP=8080 AUTH_PORT=tcp://10.96.0.7:8080 AUTH_PORT_8080_TCP=tcp://10.96.0.7:8080
        WEBHOOK_PORT_9443_TCP_ADDR=10.96.0.7 WEBHOOK_PORT_9443_TCP_PORT=9443 AUTH_PORT_53_SCTP_PROTO=sctp
        AWS_WEB_IDENTITY_TOKEN_FILE=/var/run/secrets/eks.amazonaws.com/serviceaccount/token""",
    "ci": """GOOGLE_APPLICATION_CREDENTIALS=/home/runner/work/gha-creds-3f2a9c41.json GIT_ASKPASS=/usr/bin/true
        SECRET_DETECTION_HISTORIC_SCAN=false DOCKER_AUTH_CONFIG=null ARM_USE_OIDC_TOKEN=True""",
    "files": """POSTGRES_PASSWORD_FILE=/run/secrets/db TOKEN_FILE=token.txt TLS_KEY_FILE=./certs/a.pem
        VAULT_SECRET_PATH=secret/data/shop PRIVATE_KEY_PATH=/keys/.hidden/app.pem TOKEN_PATH=/tmp/x8_a3Kq/t
        TIKTOKEN_CACHE_DIR=/cache WEBHOOK_URL_FILE=/run/secrets/hook""",
    "settings": """MAX_TOKENS=1000 OPENAI_MAX_OUTPUT_TOKENS=4096 maxTokens=1000 TOKENS_PER_MINUTE=90000 TOKEN_TTL=3600
        TOKENIZERS_PARALLELISM=false TOKENIZER_MODEL=bert-base-uncased JWT_EXPIRES_IN=3600s JWT_ALGORITHM=HS256
        PASSWORD_MAX_LENGTH=1024 RSA_KEY_SIZE=4096 POSTGRES_HOST_AUTH_METHOD=scram-sha-256 TOKEN_TYPE=Bearer
        SECRET_NAME=prod/shop/db COOKIE_DOMAIN=.example.org AUTH_HOST=localhost BASIC_AUTH_USER=admin AUTH=none
        SORT_KEY=created_at OAUTH_TOKEN_URL=https://login.example.org/oauth2/token""",
}
MASKED = {
    "plain": """MYSQL_PWD=hunter2 PGPASSWORD=postgres DB_PASSWORD=123456 PIN=1234 OTP=123456 API_TOKEN=1000 PASS=default
        CI_JOB_TOKEN=glcbt-64_aB3 GITHUB_TOKEN=ghs_aB3dE5 VAULT_SECRET_ID=841771dc-11c9 AWS_ACCESS_KEY_ID=AKIAEXAMPLE
        DATABASE_URL=postgres://app:pw@db/app SLACK_WEBHOOK_URL=https://hooks.example/services/T0/B0/abc""",
    "the name of a setting": """PWD=hunter2 DB_PWD=/x7Kq9 MAX_PASSWORD=123456 API_TOKENS=123456 PASSWORD_USER=hunter
        PASSWORD_BACKEND=hunter PASSWORD_HOST=hunter2 PASSWORD_PORT=hunter2 MAX_TOKENS=aB3dE5fG TOKEN_NAME=aB3dE5fG7h
        KEY_FILE_PASSWORD=secret PASSWORD_FILE=hunter2 SSH_KEY_FILE=/9j/4AAQ+SkZJRg== GPG_KEY=lQdGBF4x2aB3
        TOKENIZER_API_KEY=abcdef AUTH_USER=sk_live_4eC39HqLyjWDarj PRIMARY_KEY=abcdef""",
    "the form of a setting": """AWS_SECRET_ACCESS_KEY=/wJalrXUtnFEMI/K7MDENG/bPxRfi DB_PASSWORD=/secret PASS=a.b.c
        WEBHOOK_PATH=/services/abc/def WEBHOOK=/app/abcdef SECRET_PATH=/x7Kq9aB3 SECRET_URL=https://example.org/abc
        API_KEY=7169605F62C751356D054A26A821E680E5FA6305 AUTH_URL=https://ann:pw@example.org/v3 DB_PASSWORD=10.0.0.1
        TOKEN_URL=https://example.org/t?key=abc TOKEN_URL=https://example.org/x7Kq9aB3 AUTH_HOST=ann:pw@example.org""",
}


@pytest.mark.parametrize("kind", [*READABLE, *MASKED])
def test_only_secrets_are_masked(kind):
    variables = (READABLE | MASKED)[kind].split()
    masked = [text for text in variables if is_secret_variable(*text.split("=", 1))]
    assert masked == (variables if kind in MASKED else [])


def test_a_setting_in_a_secret_url_stays_readable():
    mask = Mask(["https://ann:hunter2@example.org/v1?max_tokens=1000&stream=false&pin=4711"])
    assert mask.apply("max_tokens=1000 false 4711 hunter2") == "max_tokens=1000 false [redacted] [redacted]"


def test_definitions_and_findings_still_go_by_the_name_alone():
    assert looks_secret("PWD")
    assert contains_secret("UID=sa;PWD=/srv")
