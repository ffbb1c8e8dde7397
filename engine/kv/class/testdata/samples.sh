# Writes keys and certificates into the current folder. Each NAME.crt has its expiry in NAME.end.
set -euo pipefail
certify() {
  local name=$1 days=$2
  shift 2
  openssl req -x509 -nodes -subj "/CN=$name" -days "$days" -keyout "$name.key" -out "$name.crt" "$@"
  openssl x509 -in "$name.crt" -noout -enddate >"$name.end"
}
curve=(-newkey ec -pkeyopt)
certify root 3650 "${curve[@]}" ec_paramgen_curve:P-384
certify middle 20 "${curve[@]}" ec_paramgen_curve:P-256 -CA root.crt -CAkey root.key
certify leaf 30 "${curve[@]}" ec_paramgen_curve:P-256 -CA middle.crt -CAkey middle.key
certify stray 1 -newkey ed25519
certify rsa 41 -newkey rsa:2048
certify ed25519 42 -newkey ed25519
certify far 20000 "${curve[@]}" ec_paramgen_curve:P-521
for other in '' -other; do
  certify "brainpool$other" 43 "${curve[@]}" ec_paramgen_curve:brainpoolP256r1
  certify "koblitz$other" 44 "${curve[@]}" ec_paramgen_curve:secp256k1
  certify "pss$other" 45 -newkey rsa-pss -pkeyopt rsa_keygen_bits:2048
  certify "ed448$other" 46 -newkey ed448
  certify "negative$other" 47 "${curve[@]}" ec_paramgen_curve:P-256 -set_serial -5
done
for name in rsa leaf brainpool; do openssl pkey -in $name.key -traditional -out $name.old; done
openssl pkey -in leaf.key -aes128 -passout file:leaf.end -out leaf.locked
for name in leaf root; do openssl x509 -in $name.crt -addtrust serverAuth -out $name.trusted; done
openssl x509 -in leaf.crt -text -out leaf.text
openssl req -new -key leaf.key -subj /CN=leaf -out leaf.csr
sed 's/ CERTIFICATE/ X509 CERTIFICATE/' leaf.crt >leaf.x509
awk '{ printf "%s\r\n", $0 }' leaf.crt >leaf.crlf

for type in ed25519 ecdsa rsa; do ssh-keygen -q -t $type -N '' -C app -f id_$type; done
ssh-keygen -q -t ecdsa -m PEM -N '' -f id_pem
ssh-keygen -q -t ecdsa -m PKCS8 -N '' -f id_pkcs8
ssh-keygen -q -t ed25519 -a 1 -N 'of a test' -f id_locked
TZ=UTC ssh-keygen -q -s id_ecdsa -I app -V 20300101:20310506 id_ed25519.pub
ssh-keygen -q -s id_ecdsa -I app id_rsa.pub
echo 'notAfter=May  6 00:00:00 2031 GMT' >ssh.end
