"""Signs tokens as an identity provider does. OpenSSL signs them, so no code is shared with the broker.

    provider.py DIR

This makes the provider's key, DIR/jwks.json with its public half, and a key that the broker doesn't know.
"""

import base64
import json
import subprocess
import sys
import time
from pathlib import Path

KEY = "provider.key"
UNKNOWN_KEY = "unknown-provider.key"


def openssl(*arguments: str | Path, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def make_keys(folder: Path) -> None:
    for name in KEY, UNKNOWN_KEY:
        openssl("genrsa", "-out", folder / name, "2048")
    modulus = openssl("rsa", "-in", folder / KEY, "-noout", "-modulus").decode().removeprefix("Modulus=")
    key = {"kty": "RSA", "kid": "first", "use": "sig", "alg": "RS256", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}
    (folder / "jwks.json").write_text(json.dumps({"keys": [key]}))


def token(key: Path, user: str) -> str:
    now = int(time.time())
    header = {"alg": "RS256", "typ": "JWT", "kid": "first"}
    claims = {"iss": "interop", "aud": "hutong", "sub": user, "iat": now, "exp": now + 3600}
    signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
    return f"{signed}.{encode(openssl('dgst', '-sha256', '-sign', key, data=signed.encode()))}"


if __name__ == "__main__":
    make_keys(Path(sys.argv[1]))
