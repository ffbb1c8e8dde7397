password=a-test-password

# passcode prints Alice's TOTP code (RFC 6238), $1 time steps from now.
passcode() {
  local key counter mac
  key=$(awk '$1 == "secret" { print $2 }' outputs | base32 -d | od -An -vtx1 | tr -d ' \n')
  counter=$(printf %016x $(($(date +%s) / 30 + $1)) | sed 's/../\\x&/g')
  mac=$(printf "$counter" | openssl dgst -sha1 -mac HMAC -macopt "hexkey:$key" -r)
  printf %06d $(((0x${mac:2*0x${mac:39:1}:8} & 0x7fffffff) % 1000000))
}

# conclave supplies the values that Alice types at the prompts.
conclave() {
  local arg args=() next=$password
  for arg; do
    case $arg in
    password) arg+="=$password" ;;
    new_password) next=another-test-password arg+="=$next" ;;
    new_passcode) arg+="=$(passcode 0)" ;;
    passcode) arg+="=$(passcode 1)" ;;
    esac
    args+=("$arg")
  done
  command conclave "${args[@]}" <<<"$password" | tee -a outputs && password=$next
}
