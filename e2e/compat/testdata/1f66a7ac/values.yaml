# The values that this release's chart adds.
fullnameOverride: secrets
image: {tag: "1.10"}
address: vault.example.com:443
external: {address: "", ca: ""}
sync: {enabled: true, rotate: false, files: true}
