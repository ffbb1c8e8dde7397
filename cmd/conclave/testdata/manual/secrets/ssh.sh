# conclave logs Ada in once she has her policy. The page about userpass tests her invitation.
conclave() {
  command conclave "$@" || return
  if [[ $* == *users/ada* ]]; then
    command conclave write auth/userpass/users/ada password=a-test-password totp_required=false
    command conclave login --context ada --method userpass username=ada password=a-test-password
  fi
}
