conclave pki setup example.internal --owner platform --env prod --yes
conclave pki issue www.example.internal --out web
