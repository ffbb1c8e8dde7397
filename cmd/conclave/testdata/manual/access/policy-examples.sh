# TestGuideOfPolicies provides these files, from the page.
for file in policies/*; do conclave policy write "${file#*/}" "$file"; done
for file in entities/*; do conclave write "identity/entity/name/${file#*/}" "@$file"; done
