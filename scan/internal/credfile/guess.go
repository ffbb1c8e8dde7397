package credfile

import (
	"path"
	"slices"
	"strings"
	"unicode"
)

// maxLiteral is the length of the longest value that a heuristic examines.
const maxLiteral = 1024

// guess records a value whose place only suggests a credential, so the value must look like one.
func (d *document) guess(name string, f field) {
	if len(f.value) < minPassword || len(f.value) > maxLiteral || d.addWordPressKey(name, f) {
		return
	}
	class := looseClassOf(name)
	switch {
	case class == "", d.interpolates(f), d.isCryptHash(f):
		return
	case class != Password && len(f.value) >= 32 && strings.Count(f.value, " ") < 5 && isGenerated(f.value) && !isSyntax(f.value):
	case !looksSecret(f.value), class == Token && (len(f.value) < 16 || !isGenerated(f.value)) && !containsAny(strings.ToLower(name), "api", "auth", "access", "admin", "secret"):
		return
	case class != Password && !isGenerated(f.value) && isName(f.value) && strings.ContainsAny(f.value, "-_.") && strings.ToLower(f.value) == f.value: // ingress-tls-2024
		return
	}
	if class == Password && namesDatabase(name) {
		class = DBCredential
	}
	d.addGuess(class, f)
}

// interpolates recognizes "prefix$name" in the languages that substitute it.
func (d *document) interpolates(f field) bool {
	return d.expands(f) && (d.rule == "script" || among(path.Ext(d.path), ".php .pl .pm .kt .kts .groovy .gradle .dart .pp"))
}

// assigned also accepts a password that consists of words.
func (d *document) assigned(name string, f field) {
	if classOfName(name) == Password && !mentionsSecret(f.value) && !strings.ContainsFunc(f.value, func(r rune) bool { return (r < 'a' || r > 'z') && r != '-' && r != ' ' }) {
		all := words(f.value)
		isPhrase := len(all) >= 4 && !slices.ContainsFunc(all, func(w string) bool { return len(w) < 3 || among(w, filler) || among(w, "must too with cannot and") })
		if isPhrase || len(all) == 1 && len(f.value) >= 6 && (namesDatabase(name) || among(words(name)[0], "admin root smtp ftp ldap")) {
			d.addGuess(Password, f)
			return
		}
	}
	d.guess(name, f)
}

// unleet reads "s3cret" as "secret".
var unleet = strings.NewReplacer("3", "e", "0", "o", "4", "a", "5", "s")

func (d *document) addGuess(class string, f field) {
	c := Credential{Rule: d.rule, Class: class, Start: f.start, End: f.end, Value: f.value, Heuristic: true, Suppressed: doubt(f.value)}
	if c.Suppressed == "" && (isIllustration(d.path) && !isGenerated(f.value) || isPlaceholder(unleet.Replace(f.value)) && len(f.value) < 10 && isName(f.value)) {
		c.Suppressed = "test or example"
	}
	if !isIndirect(f.value) {
		d.found = append(d.found, c)
	}
}

// looseClassOf adds the names that hold a credential only if the value looks like one.
func looseClassOf(name string) string {
	if len(name) > 100 || !mentionsSecret(name) || strings.Contains(name, " ") {
		return ""
	}
	if class := classOfName(name); class != "" {
		return class
	}
	all := words(name)
	if len(all) == 0 {
		return ""
	}
	switch last, before := all[len(all)-1], all[max(len(all)-2, 0)]; {
	case among(last, "credentials credential community passcode setcookie userpass authpass privpass sharedkey") || last == "auth" && before == "redis" ||
		strings.HasSuffix(last, "pass") && !among(last, "pass bypass compass askpass getpass lowpass highpass bandpass renderpass subpass proxypass") || last == "cookie" && before == "erlang":
		return Password
	case among(before, "password passwd pwd secret") && among(last, "default fallback admin root user str string bytes data in out"), before == "password" && namesDatabase(last):
		return classOfName(before)
	case among(last, "key salt") && among(before, "jwt shared crypto cipher encrypt enc fernet sign gossip tsig cookie webhook auth authentication nonce in hash security radius tacacs admin app"),
		len(all) == 1 && last == "encrypt":
		return EncryptionKey
	}
	return ""
}

func namesCredential(name string) bool { return looseClassOf(name) != "" }

func firstCredential(names ...string) string {
	if i := slices.IndexFunc(names, namesCredential); i >= 0 {
		return names[i]
	}
	return ""
}

// looksSecret tells a password from the identifiers, messages and patterns that code is full of.
func looksSecret(v string) bool {
	switch {
	case len(v) < 6 || strings.ContainsFunc(v, unicode.IsSpace) || isSyntax(v) || isExpression(v) || isSetting(v):
		return false
	case isName(v) && strings.Count(v, "-")+strings.Count(v, "_") > 0 && namesAlgorithm(v) && (strings.ToLower(v) == v || strings.ToUpper(v) == v) && len(v) < 36:
		return false
	case isGenerated(v), len(v) >= 8 && isGibberish(v) && !mentionsSecret(v) && !strings.ContainsAny(v, "./_"):
		return true
	case strings.ContainsAny(v, "()[]{}<>\\|`\"=,;/:") && wordiness(v) > 0.5, len(words(v)) == 0:
		return false
	case strings.Contains(v, "@") && isName(strings.Replace(v, "@", "", 1)) && isWord(strings.TrimPrefix(path.Ext(v), ".")):
		return false
	case isName(v) && (mentionsSecret(v) && digits(v) < 4 && (strings.ContainsAny(v, "_.-") || len(words(v)) > 3) || isWord(strings.TrimPrefix(path.Ext(v), "."))):
		return false
	case namesAlgorithm(v) && isName(strings.Trim(v, "*&")):
		return false
	}
	if isName(v) && digits(v) == 1 && wordiness(v) > 0.7 && (strings.ToLower(v) == v || len(words(v)) > 1) && isDigit(v[len(v)-1]) { // address1
		return false
	}
	return digits(v) > 0 || strings.ContainsAny(v[1:len(v)-1], "!@#$%^&*+~") || !isName(v) && len(words(v)) > 2 && wordiness(v) < 0.5
}

func namesAlgorithm(v string) bool {
	return slices.ContainsFunc(words(v), func(w string) bool {
		return among(w, "sha md utf base rfc aes rsa pkcs hmac tls ssl int uint float oauth http ipv iso hs rs ed des pbkdf argon latin win cp ucs krb")
	})
}

// isSyntax recognizes regular expressions, format strings, escapes and interpolation.
func isSyntax(v string) bool {
	if containsAny(v, "a-z", "A-Z", "0-9]", "(?:", "(?=", `\d+`, `\s*`, `\s+`, `\w+`, `\x0`, `\u0`, "{0}", "&#x", "&quot;", "&lt;", `\fB`, `\fI`, `\fR`, "CVE-", "://", "-----") || strings.HasSuffix(v, `\n`) || strings.Count(v, `\`) > 2 {
		return true
	}
	return strings.HasPrefix(v, "0x") && isName(v) && len(v) < 20 || (len(v) < 10 || !isGenerated(v)) && containsAny(v, "%s", "%d", "%v", "%q", "::", "->", "{}", "()")
}

// isGenerated is stricter than looksRandom, which accepts names such as getX509CertById.
func isGenerated(v string) bool {
	changes := 0
	for i := 1; i < len(v); i++ {
		a, b := v[i-1], v[i]
		if isDigit(a) && isLetter(b) || isLetter(a) && isDigit(b) || isLower(a) && isUpper(b) || strings.IndexByte("!@#$%^&*+~?", a) >= 0 && isWordByte(b) {
			changes++
		}
	}
	return len(v) >= 10 && changes >= 3 && 8*changes > len(v) && (wordiness(v) < 0.6 || len(v) >= 16 && strings.Trim(v, "0123456789abcdefABCDEF") == "")
}

// wordiness returns the share of the letters and digits that are in pronounceable words.
func wordiness(v string) float64 {
	inWords, total := 0, digits(v)
	for _, w := range words(v) {
		vowels := 0
		for _, c := range w {
			if strings.ContainsRune("aeiouy", c) {
				vowels++
			}
		}
		if total += len(w); len(w) >= 3 && 5*vowels >= len(w) || len(w) > 5 && vowels > 0 {
			inWords += len(w)
		}
	}
	return float64(inWords) / float64(max(total, 1))
}

func digits(v string) (n int) {
	for i := range len(v) {
		if isDigit(v[i]) {
			n++
		}
	}
	return n
}

func isWord(v string) bool {
	return v != "" && !strings.ContainsFunc(v, func(r rune) bool { return !unicode.IsLetter(r) })
}

// isCryptHash recognizes a traditional hash of crypt(3). It has no prefix, so the text before it
// must name the scheme.
func (d *document) isCryptHash(f field) bool {
	if len(f.value) != 13 || strings.IndexByte(".26AEIMQUYcgkosw", f.value[12]) < 0 || !isName(strings.ReplaceAll(f.value, "/", "")) {
		return false
	}
	return slices.ContainsFunc(words(d.text[max(f.start-reach, 0):f.start]), func(w string) bool { return among(w, "crypt crypted") })
}

// MayBeKey reports whether a name looks generated, as a token in the place of a user does.
func MayBeKey(name string) bool { return len(name) >= 16 && isGenerated(name) }

// isWordPressKey accepts what would otherwise be syntax: 64 characters with all punctuation and
// spaces often contain the marks of a template or a pattern.
func isWordPressKey(name, value string) bool {
	if len(value) != 64 || !among(strings.TrimPrefix(name, "WORDPRESS_"), "AUTH_KEY SECURE_AUTH_KEY LOGGED_IN_KEY NONCE_KEY AUTH_SALT SECURE_AUTH_SALT LOGGED_IN_SALT NONCE_SALT WP_CACHE_KEY_SALT") {
		return false
	}
	return len(slices.Compact(slices.Sorted(slices.Values([]byte(value))))) >= 32 && !containsAny(strings.ToLower(value), "_key", "_salt")
}

func (d *document) addWordPressKey(name string, f field) bool {
	ok := isWordPressKey(name, f.value)
	if ok {
		d.found = append(d.found, Credential{Rule: d.rule, Class: EncryptionKey, Start: f.start, End: f.end, Value: f.value})
	}
	return ok
}
