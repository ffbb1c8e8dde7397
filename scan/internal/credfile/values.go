package credfile

import (
	"slices"
	"strings"
	"unicode"
)

const (
	minPassword = 4
	minKey      = 12
	maxValue    = 8192
)

// filler has the words that examples are made of, such as "my-secret-password".
const filler = "a an the my our some any is to be in of on or for not no yes me it this here goes set put add get use " +
	"password passwords passwd pass pwd pw passphrase phrase secret secrets key keys token tokens api access auth client credential credentials " +
	"user username name login admin root guest db database app server host proxy mysql postgres postgresql redis mongo pg sql minio " +
	"super top very strong secure insecure long random new old other wrong bad good invalid valid real actual plain text hidden " +
	"test testing tests dev local demo default foo bar baz qux abc def xyz xxx value string str var env file path " +
	"true false null nil none empty undefined required optional enabled disabled off auto prompt ask unset " +
	"change replace insert enter fill todo tbd fixme fake mock masked removed omitted encrypted generated unused unknown sensitive " +
	"boolean bool int integer number object compat files systemd include requisite sufficient substack"

// isPlaceholder reports whether a value stands for a credential instead of being one.
func isPlaceholder(value string) bool {
	lower := strings.ToLower(value)
	return len(value) < minPassword || len(value) > maxValue || isReference(value) || isProtected(lower) ||
		strings.Trim(lower, lower[:1]+"-_. ") == "" || strings.Contains("01234567890 abcdefghijklmnopqrstuvwxyz", lower) ||
		containsAny(lower, "example", "changeme", "change_me", "change-me", "placeholder", "redacted", "dummy", "sample", "xxxx", "***", "...", "…", "•••") ||
		strings.HasPrefix(lower, "your") || slices.Contains(words(value), "your") || isFiller(lower)
}

// isReference recognizes variables, templates, commands, paths and the addresses of secret stores.
func isReference(v string) bool {
	first, last := v[0], v[len(v)-1]
	for _, pair := range []string{"<>", "[]", "{}", "()", "%%", "@@", "``", "##", "!!"} {
		if first == pair[0] && last == pair[1] && (pair != "##" && pair != "!!" || isName(v[1:len(v)-1])) {
			return true
		}
	}
	switch {
	case hasTemplate(v) || strings.Contains(v, "://") || strings.HasPrefix(v, "__") && strings.HasSuffix(v, "__"):
		return true
	case first == '%' && strings.IndexByte("sqvb", v[1]) >= 0 && strings.IndexByte("\\ ", v[2]) >= 0: // printf
		return true
	case first == '#' && len(v) == 7 && strings.Trim(v[1:], "0123456789abcdefABCDEF") == "", strings.HasPrefix(v, `\u`), strings.HasPrefix(v, `\f`): // a color, an icon, a font of roff
		return true
	case first == '$':
		return isName(strings.TrimPrefix(v[1:], "env:")) && !looksRandom(v)
	case first == '/' && strings.ContainsAny(v, "!#^&<>|;") && isGenerated(v):
		return false
	case first == '/' || strings.HasPrefix(v, "./") || strings.HasPrefix(v, "../") || strings.HasPrefix(v, "~/") || v[1:3] == `:\`:
		return first != '/' || !looksRandom(v) || strings.Contains(v, ".") || among(strings.SplitN(v, "/", 3)[1], "etc run var opt home tmp usr mnt srv")
	}
	prefix, _, found := strings.Cut(v, ":")
	return found && among(strings.ToLower(prefix), "env file vault conclave arn urn secretref ssm keyring exec classpath")
}

// hasTemplate does not count an opening mark that a generated password has by chance.
func hasTemplate(v string) bool {
	for _, marks := range [][2]string{{"${", "}"}, {"$(", ")"}, {"{{", "}}"}, {"#{", "}"}, {"%{", "}"}, {"<%", "%>"}, {"{%", "%}"}, {"%(", ")"}} {
		if before, after, ok := strings.Cut(v, marks[0]); ok && (before == "" || !looksRandom(v) && !isGenerated(v) || strings.Contains(after, marks[1])) {
			return true
		}
	}
	return false
}

// isProtected recognizes hashes and ciphertext.
func isProtected(lower string) bool {
	for _, prefix := range []string{
		"$1$", "$2a$", "$2b$", "$2y$", "$5$", "$6$", "$y$", "$apr1$", "$argon2", "$pbkdf2", "$scrypt", "pbkdf2", "scram-sha-", "{ssha", "{sha", "{crypt}", "{bcrypt}", "{cipher}", "enc[", "enc(", "$ansible_vault", "!vault",
		"{aes", "{enc", "{md5}", "{smd5}", "{pbkdf2", "{argon2", "encrypted:", "enc:", "aqica", "sha256:", "sha512:", "sha1:", "grub.pbkdf2", "$p$", "$7$", "u2fsdgvkx1",
	} {
		if strings.HasPrefix(lower, prefix) {
			return true
		}
	}
	return len(lower) == 41 && strings.TrimRight(lower, "0123456789abcdef") == "*" || len(lower) == 35 && strings.HasPrefix(lower, "md5")
}

func isName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return r > unicode.MaxASCII || !isLetter(byte(r)) && !isDigit(byte(r)) && r != '_' && r != '.' && r != '-'
	})
}

// isFiller reports whether a value consists of filler words, separators and counting digits.
func isFiller(lower string) bool {
	lower = strings.ReplaceAll(strings.TrimRight(lower, "!"), ":", "")
	if head := strings.TrimRight(lower, "0123456789"); len(lower)-len(head) == 1 || strings.HasPrefix("1234567890", lower[len(head):]) {
		lower = head
	}
	if len(lower) > 64 {
		return false
	}
	var reached [65]bool
	reached[0] = true
	for i := range len(lower) {
		if !reached[i] {
			continue
		}
		if strings.IndexByte("-_. ", lower[i]) >= 0 {
			reached[i+1] = true
		}
		for end := i + 1; end <= len(lower) && end-i <= 11 && isLower(lower[end-1]); end++ {
			reached[end] = reached[end] || among(lower[i:end], filler)
		}
	}
	return reached[len(lower)]
}

// looksRandom tells generated keys from names such as "ingress-tls-2024": letters and digits
// alternate in them, or else the cases do.
func looksRandom(value string) bool {
	digitChanges, caseChanges := 0, 0
	for i := 1; i < len(value); i++ {
		a, b := value[i-1], value[i]
		switch {
		case isDigit(a) && isLetter(b) || isLetter(a) && isDigit(b):
			digitChanges++
		case isLower(a) && isUpper(b):
			caseChanges++
		}
	}
	return len(value) >= minKey && (digitChanges >= 4 || 6*(digitChanges+caseChanges) > len(value) && digitChanges+caseChanges >= 3)
}

// isPlausible rejects what is more likely a label, a name or an expression than a credential.
func (d *document) isPlausible(class, name, value string) bool {
	switch {
	case strings.Contains(value, "\n") || strings.HasPrefix(value, "-----"):
		return false
	case class != Password:
		return looksRandom(value) && !strings.Contains(value, " ") && (digits(value) > 1 || wordiness(value) < 0.8)
	case digits(value) == 0 && !isGenerated(value) && (hasLabels(d.path) || !d.phrases && isText(value)):
		return false
	case strings.EqualFold(value, name) && (value != "password" || !d.phrases && d.rule != "yaml-file") || isVariableName(value) || isExpression(value):
		return false
	case strings.Contains(value, " "):
		return d.phrases && !isSentence(value)
	}
	// "Kennwort" and "Contraseña:" are labels.
	word := strings.TrimRight(value, ":")
	isLabel := !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) }) &&
		strings.ToLower(word) != word && !strings.ContainsFunc(word[min(1, len(word)):], unicode.IsUpper)
	return d.phrases || !isLabel
}

// isVariableName recognizes DB_PASSWORD.
func isVariableName(value string) bool {
	return isName(value) && strings.Contains(value, "_") && strings.ToUpper(value) == value && !looksRandom(value) && classOfName(value) != ""
}

// isExpression recognizes var.db_password and getenv("PASSWORD").
func isExpression(value string) bool {
	if i := strings.IndexAny(value, "(["); i > 2 && isName(value[:i]) && !looksRandom(value[:i]) {
		if rest := value[i+1:]; rest == "" || strings.IndexByte(`"')`, rest[0]) >= 0 || strings.Contains(value[:i], ".") {
			return true
		}
	}
	head, _, found := strings.Cut(value, ".")
	return found && isName(value) && (among(head, "var local data module each self this env config settings process os secrets") || classOfName(value) != "")
}

// isText recognizes translations, and identifiers such as "login.passwordField".
func isText(value string) bool {
	all := words(value)
	return !isPrintable(value) || strings.Contains(value, `\u`) || isSyntax(value) ||
		len(all) > 1 && slices.Contains(all, "password") && strings.ContainsAny(value, "./#") ||
		among(strings.ToLower(value), "passwort kennwort wachtwoord salasana senha parola heslo geslo lozinka passord adgangskode contrasenya")
}

// isSentence tells a message or a command from a passphrase.
func isSentence(value string) bool {
	return !isGenerated(value) && (containsAny(value, " -", " $", " = ", " %", ", ") || strings.HasSuffix(strings.TrimSpace(value), ":") ||
		slices.ContainsFunc(words(value), func(w string) bool { return among(w, "password passwords enter please must") }))
}
