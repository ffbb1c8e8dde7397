package credfile

import (
	"path"
	"strings"
)

// reach is how many bytes before a value a word such as "login" can be.
const reach = 100

// parseNearby is the last resort for forms that no parser knows. It finds a word that has the shape
// of a password, shortly after a word about logging in.
func parseNearby(d *document) {
	if !isIllustration(d.path) && !containsAny(path.Base(d.path), "change", "news") {
		d.lines(0, len(d.text), func(line field) {
			if len(line.value) < maxLiteral {
				d.nearby(line.start, line.end)
			}
		})
	}
}

func (d *document) nearby(start, end int) {
	var seen byteClass
	for i := start; i <= end; i++ {
		if i < end && classes[d.text[i]]&delimiter == 0 {
			seen |= classes[d.text[i]]
			continue
		}
		if n := i - start; seen&(uppercase|lowercase|digit) == uppercase|lowercase|digit && n >= 8 && n <= 48 {
			d.shaped(field{d.text[start:i], start, i})
		}
		start, seen = i+1, 0
	}
}

func (d *document) shaped(f field) {
	if !strings.ContainsAny(f.value, "!@#^*") && !isGibberish(f.value) {
		return
	}
	before, rest := strings.ToLower(d.text[max(f.start-reach, 0):f.start]), d.text[f.end:]
	line := before[strings.LastIndexByte(before, '\n')+1:]
	word := line[strings.LastIndexAny(line, " \t\"'")+1:]
	if strings.HasPrefix(f.value, "-p") {
		f = after(f, 2)
	}
	if i := strings.LastIndexByte(f.value, '@'); i > 7 && strings.HasSuffix(word, "/") { // user/password@database
		f.value, rest, word = f.value[:i], "", ""
	}
	inner := strings.Trim(f.value, "*#@$&%+^")
	switch {
	case !isWordByte(f.value[0]) || !isPrintable(f.value) || containsAny(f.value, ".", "&#", "**", "@@") || strings.HasPrefix(rest, "/") || strings.HasPrefix(rest, "=") || strings.HasPrefix(rest, "("),
		containsAny(word, "/", "$", `\`, "sha", "md5", "crypt", "enc", "aes") && !strings.HasSuffix(word, "password="):
		return
	case strings.ContainsAny(inner, "!@#^*") && !mentionsSecret(inner):
		if _, member, ok := strings.Cut(inner, "#"); ok && (isWord(member) || isName(member) && len(member) > 4 && !isGenerated(inner)) { // Class2#method, Bug#12345
			return
		}
		if d.rule != "env-file" && !among(path.Ext(d.path), ".conf .cfg .sh") && !containsAny(before+path.Base(d.path), "pass", "pwd", "secret", "credential", "auth", "login", "user", "admin", "root", "connect", "smtp", "crypt") {
			return
		}
	case len(f.value) < minKey || !containsAny(line, "passw", "pwd", "secret", "login", "credential") || !isGenerated(f.value) || !isGibberish(f.value) || isEncodedPrompt(f.value):
		return
	}
	if all := words(line); len(all) > 0 && (strings.HasSuffix(all[len(all)-1], "id") || containsAny(all[len(all)-1], "name", "hash", "salt", "crypted", "chars")) && strings.ContainsAny(line, "=:") {
		return
	}
	if !isIllustration(d.path) && !containsAny(line, "public", "credentials(") {
		d.guess("password", f)
	}
}

// isEncodedPrompt recognizes a label or a common word in base64, which messages about protocols
// quote.
func isEncodedPrompt(v string) bool {
	text := strings.ToLower(strings.TrimSpace(decodeBase64(v)))
	label, asks := strings.CutSuffix(text, ":")
	return label != "" && isPrintable(label) && (asks && isWord(strings.ReplaceAll(label, " ", "")) || among(label, filler))
}
