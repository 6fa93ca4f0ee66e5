"""Empty. ``cronstable.api.load_system_cas`` loads the certificate authorities."""
