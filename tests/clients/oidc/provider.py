"""Serves oidc-provider-mock over TLS on loopback: provider.py PORT CERTIFICATE KEY."""

import sys

import oidc_provider_mock

port, certificate, key = sys.argv[1:]
# The reloader would serve from a child process, which outlives this one.
oidc_provider_mock.app().run(host="127.0.0.1", port=int(port), ssl_context=(certificate, key), use_reloader=False)
