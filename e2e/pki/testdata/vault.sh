#!/bin/bash
# A root in one mount and an intermediate in another, as in Vault's tutorials.
vault secrets enable -max-lease-ttl=87600h pki
vault secrets enable -path=int -max-lease-ttl=43800h pki
vault write sys/labels/int owner=shop environment=prod
vault write -field=certificate pki/root/generate/internal common_name=example.com issuer_name=root-1 ttl=87600h >root.pem
vault pki issue -issuer_name=issuing /pki/issuer/root-1 /int/ common_name='example.com Intermediate' key_type=ec ttl=43800h permitted_dns_domains=example.com
vault pki verify-sign -format=json pki/issuer/root-1 int/issuer/issuing | tee verified
if grep false verified; then exit 1; fi
vault pki reissue -issuer_name=again /pki/issuer/root-1 /int/issuer/issuing /int/
vault write int/roles/web allowed_domains=example.com allow_subdomains=true allow_localhost=false max_ttl=720h issuer_ref=issuing

vault write -field=certificate int/issue/web common_name=a.example.com ttl=24h format=pem_bundle >leaf.pem
openssl verify -x509_strict -purpose sslserver -verify_hostname a.example.com -CAfile root.pem -untrusted leaf.pem leaf.pem
vault write int/revoke serial_number="$(openssl x509 -in leaf.pem -noout -serial | cut -d= -f2)"
vault read -field=certificate int/cert/crl >crl.pem
openssl verify -crl_check -CRLfile crl.pem -CAfile root.pem -untrusted leaf.pem leaf.pem >verdict 2>&1 || true
grep 'certificate revoked' verdict

# The exit code is 1 if a check cannot run, and 2 to 6 for its findings.
vault pki health-check -format=json int >health || [[ $? == 2 ]] || { cat health; exit 1; }
grep -q crl_validity_period health

# The old root cross-signs the new one, so clients that trust either accept new certificates.
vault write -field=certificate pki/root/rotate/internal common_name='example.com 2' key_type=ed25519 key_name=key-2 ttl=43800h >root-2.pem
vault write -field=csr pki/intermediate/cross-sign key_ref=key-2 >cross.csr
vault write -field=certificate pki/issuer/root-1/sign-intermediate csr=@cross.csr ttl=8760h >cross.pem
vault write -f pki/root/replace
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -subj /CN=b.example.com -out leaf.csr
vault write -field=certificate pki/sign-verbatim csr=@leaf.csr ttl=1h >leaf.pem
openssl verify -CAfile root-2.pem leaf.pem
openssl verify -CAfile root.pem -untrusted cross.pem leaf.pem
