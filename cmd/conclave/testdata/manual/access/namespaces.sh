alice= bob= carol=

# The test cannot decrypt shares, so it asks for three unencrypted ones and enters two at the prompt.
conclave() {
  case "$1 $2" in
  "namespace shares") command conclave "${@:1:5}" --shares 3 "${@:12}" ;;
  "namespace unseal") cat shares/share-[12] | command conclave "$@" ;;
  *) command conclave "$@" ;;
  esac
}
