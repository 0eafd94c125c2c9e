"""Prints crates/pure/auth/testdata/msk-iam.txt: the URLs of AWS's own signer. Uses no network.

pip install aws-msk-iam-sasl-signer-python==1.0.2 freezegun
"""

import base64
import datetime

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.credentials import CredentialProvider, Credentials
from freezegun import freeze_time

CASES = [
    ("EXAMPLEID", "example/secret+key", None, "us-east-1", 1700000000),
    ("EXAMPLEID", "example/secret+key", "a/b+c=~_-.*%&==", "eu-central-1", 1709251199),
    ("OTHERID", "x" * 80, "session", "cn-north-1", 1798761599),
    ("OTHERID", "s", None, "us-gov-west-1", 4107542400),
]


class Fixed(CredentialProvider):
    def __init__(self, credentials):
        super().__init__()
        self.credentials = credentials

    def load(self):
        return self.credentials


print(
    "# From e2e/clients/security/msk_iam.py: key id, secret, session token, region, epoch seconds, URL."
)
for key_id, secret, session, region, seconds in CASES:
    provider = Fixed(Credentials(key_id, secret, session))
    with freeze_time(datetime.datetime.fromtimestamp(seconds, datetime.UTC)):
        token, _ = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(
            region, provider
        )
    print(
        key_id,
        secret,
        session or "-",
        region,
        seconds,
        base64.urlsafe_b64decode(token + "==").decode(),
    )
