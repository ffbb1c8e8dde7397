package credfile

import (
	"bytes"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// optionWords are what a setting that is named for a password holds when it selects a behavior.
const optionWords = "true false yes no on off null nil none empty undefined required optional enabled disabled enable disable auto prompt ask unset " +
	"never always allow deny ignore keep skip stdin interactive inherit prefer preferred plain plaintext cleartext crypt bcrypt scrypt argon2 md5 sha1 sha256 sha512 " +
	"boolean bool int integer number object string str text varchar array value file files env path compat systemd include requisite sufficient substack " +
	"hidden masked removed omitted encrypted hashed generated random unused unknown sensitive userpassword on_create deprecated internal external keyring"

// isSetting recognizes options, versions and the markers that an installer replaces.
func isSetting(v string) bool {
	if version := strings.TrimLeft(v, "^~>=<v "); version != "" && isDigit(version[0]) && strings.Contains(version, ".") && strings.Trim(version, "0123456789.x") == "" {
		return true
	}
	name := strings.Trim(v, "_@%$#!=+~*<>")
	return among(strings.ToLower(strings.TrimRight(v, ",;.)")), optionWords) ||
		isName(name) && digits(name) == 0 && strings.ToUpper(name) == name && (strings.Contains(name, "_") || len(name)+2 <= len(v) && v[0] == v[len(v)-1])
}

// isIndirect reports whether a value is certainly no plaintext credential.
func isIndirect(v string) bool {
	return len(v) < minPassword-1 || len(v) > maxValue || isReference(v) || isProtected(strings.ToLower(v)) || isSetting(v)
}

// doubt returns the reason to suppress a value, or nothing.
func doubt(v string) string {
	lower := strings.ToLower(v)
	switch {
	case !isPlaceholder(v):
		return ""
	case strings.Contains(v, " ") || !isWordByte(v[0]) || strings.Contains(v, "_") && classOfName(v) != "",
		containsAny(lower, "your", "here", "placeholder", "redacted", "xxx", "***", "...", "…", "replace", "insert", "fill", "todo", "tbd", "fixme"):
		return rules.Placeholder
	}
	return rules.Weak
}

// InUse reports whether a program is likely to read the value at an offset, so that "postgres" is a
// weak password and not an example.
func InUse(filePath string, text []byte, at int) bool {
	rule, _ := formatOf(plainPath(filePath), text)
	line := text[max(at-maxLiteral, 0):at]
	line = line[bytes.LastIndexByte(line, '\n')+1:]
	return rule != "" && !strings.Contains(filePath, ".github/") && !isIllustration("/"+strings.ToLower(filePath)) &&
		!slices.ContainsFunc([]string{"#", ";", "//", "* ", "/*", "-- ", "<!--"}, func(mark string) bool { return startsWith(line, mark) })
}

// isIllustration recognizes the paths of tests, examples, manuals and libraries.
func isIllustration(p string) bool {
	return containsAny(p, "/tests/", "/__tests__/", "/src/test/", "/testdata/", "/fixtures/", "/examples/", "/share/doc/", "/share/man/", "/node_modules/", "-packages/", "/pkg/mod/") ||
		containsAny(path.Base(p), "_test.", ".spec.", "_spec.", ".test.js", ".test.ts", "-sample.", ".d.ts") || strings.HasPrefix(path.Base(p), "test_") ||
		among(path.Ext(p), ".example .sample .dist .template .tpl")
}
