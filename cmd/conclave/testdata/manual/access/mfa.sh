conclave auth enable userpass
conclave write auth/userpass/users/alice password=a-test-password

# answers types Alice's password, and then a passcode of the key that the login shows.
answers() {
  echo a-test-password
  key=$(grep -m 1 -o 'secret=[A-Z2-7]*')
  oathtool --totp --base32 "${key#secret=}"
  cat >/dev/null
}

conclave() {
  if [[ $1 != login ]]; then
    command conclave "$@"
    return
  fi
  mkfifo screen
  # shellcheck disable=SC2094 # screen is a pipe
  answers <screen | command conclave "$@" 2>&1 | tee screen
}
