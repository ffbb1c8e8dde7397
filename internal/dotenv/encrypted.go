package dotenv

import (
	"bytes"
	"fmt"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var ciphertexts = []struct {
	tool, decrypt string
	// mark is in every match. It spares a large file the slow patterns.
	mark    string
	pattern lazyregexp.Regexp
}{
	{"sops", "sops decrypt --output-type json FILE", "ENC[", lazyregexp.New(`ENC\[AES256_GCM,data:`)},
	{"dotenvx", "dotenvx decrypt --stdout -f FILE", "encrypted:", lazyregexp.New(`[=:][ \t]*["']?encrypted:[A-Za-z0-9+/]{40}`)},
	{"dotenv-vault", "dotenv-vault decrypt DOTENV_KEY", "DOTENV_VAULT_", lazyregexp.New(`(?m)^DOTENV_VAULT_\w+=["']?[A-Za-z0-9+/]{36}`)},
	{"ejson", "ejson decrypt FILE", "EJ[", lazyregexp.New(`"EJ\[1:`)},
	{"Laravel", "php artisan env:decrypt", "eyJpdiI6", lazyregexp.New(`(?m)^(\w+=)?eyJpdiI6`)},
	{"Doppler", "doppler secrets download --no-file", "", lazyregexp.New(`^\d:(base64|hex):\d+:`)},
	{"Ansible Vault", "ansible-vault view FILE", "", lazyregexp.New(`^\$ANSIBLE_VAULT;`)},
	{"git-crypt", "git-crypt unlock", "", lazyregexp.New(`^\x00GITCRYPT`)},
	{"age", "age --decrypt -i KEY FILE", "", lazyregexp.New(`^(age-encryption\.org/|-----BEGIN AGE ENCRYPTED)`)},
	{"GnuPG", "gpg --decrypt FILE", "", lazyregexp.New(`^-----BEGIN PGP MESSAGE`)},
}

// Encrypted returns advice if a file is encrypted or has encrypted values, and otherwise "".
func Encrypted(file []byte) string {
	for _, c := range ciphertexts {
		if bytes.Contains(file, []byte(c.mark)) && c.pattern.Match(file) {
			return fmt.Sprintf("the file is encrypted with %s, and an import does not decrypt it; import the result of `%s` instead", c.tool, c.decrypt)
		}
	}
	return ""
}
