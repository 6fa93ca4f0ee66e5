"""Loads TLS files with the real client, which needs no server."""

import pytest
import trustme

from cronstable.api import PluginError, TlsFiles


@pytest.mark.anyio
async def test_mismatched_key_and_certificate_fail_at_startup(real, tmp_path):
    authority = trustme.CA()
    files = TlsFiles(*(str(tmp_path / name) for name in ("ca", "cert", "key")))
    authority.cert_pem.write_to_path(files.ca)
    authority.issue_cert("client").cert_chain_pems[0].write_to_path(files.cert)
    authority.issue_cert("server").private_key_pem.write_to_path(files.key)
    with pytest.raises(PluginError, match=r"tls\.cert.*cannot be used"):
        await real(["https://127.0.0.1:1"], files=files).tls.load()
