git init -q shop
cd shop
echo '# Shop' >README.md
git add README.md
git -c user.name=test -c user.email=test@example.com commit -qm 'Add a README'
cd ..
ROOT_TOKEN_ACCESSOR=$(conclave checklist | sed -n 's/.*conclave token revoke //p')
export ROOT_TOKEN_ACCESSOR
