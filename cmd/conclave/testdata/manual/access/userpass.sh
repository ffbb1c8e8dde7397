password=a-test-password
used=0

# answers types the invitation, Alice's password, and a passcode of the key that the login shows.
answers() {
  grep ^cv-invite outputs
  echo "$password"
  key=$(grep -m 1 -o 'secret=[A-Z2-7]*')
  oathtool --totp --base32 "${key#secret=}"
  grep -oE '\w{4}(-\w{4}){3}$' >recovery-codes
}

# conclave supplies the values that Alice types at the prompts.
conclave() {
  if [[ $1 == login ]]; then
    mkfifo screen
    # shellcheck disable=SC2094 # screen is a pipe
    answers <screen | command conclave "$@" 2>&1 | tee screen
    return
  fi
  local arg args=() next=$password
  for arg; do
    case $arg in
    password) arg+="=$password" ;;
    new_password) next=another-test-password arg+="=$next" ;;
    new_passcode) arg+="=$(oathtool --totp --base32 "$(awk '$1 == "secret" { print $2 }' outputs)")" ;;
    passcode) used=$((used + 1)) arg+="=$(sed -n "${used}p" recovery-codes)" ;;
    esac
    args+=("$arg")
  done
  command conclave "${args[@]}" | tee -a outputs && password=$next
}
