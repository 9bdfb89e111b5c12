"""Logs in with the authorization code flow, and prints the ID token: login.py ISSUER CA CLIENT_ID SUBJECT CLAIMS."""

import json
import ssl
import sys
from urllib.parse import parse_qs, urlparse

import httpx

issuer, ca, client_id, subject, claims = sys.argv[1:]
client = httpx.Client(base_url=issuer, verify=ssl.create_default_context(cafile=ca), trust_env=False)
client.put(f"/users/{subject}", json=json.loads(claims)).raise_for_status()
provider = client.get("/.well-known/openid-configuration").json()
callback = "https://127.0.0.1/callback"
query = {"client_id": client_id, "redirect_uri": callback, "response_type": "code", "scope": "openid email", "nonce": "1"}
redirect = client.post(provider["authorization_endpoint"], params=query, data={"sub": subject})
code = parse_qs(urlparse(redirect.headers["location"]).query)["code"][0]
grant = {"grant_type": "authorization_code", "code": code, "redirect_uri": callback}
print(client.post(provider["token_endpoint"], data=grant, auth=(client_id, "secret")).json()["id_token"])
