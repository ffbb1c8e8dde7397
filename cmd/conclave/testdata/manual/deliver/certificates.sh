conclave ssh setup
conclave secrets enable pki
conclave write pki/root/generate/internal common_name=root key_type=ec
conclave write pki/roles/web allowed_domains=example.internal allow_subdomains=true key_type=ec
