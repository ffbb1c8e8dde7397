package credfile

import (
	"encoding/csv"
	"path"
	"slices"
	"strings"
)

// parseAnnounced reads text without a known grammar: notes, logs and the directives of daemons.
func parseAnnounced(d *document) {
	for start, end := lineCues().nextLine(d.text, 0); start < end; start, end = lineCues().nextLine(d.text, end) {
		if end-start <= maxLiteral {
			d.announced(d.trimmed(start, end))
		}
	}
}

// hasOddWord is false for a line of plain words and numbers.
func hasOddWord(line string) bool {
	var seen byteClass
	length, capitals := 0, 0
	for i := range len(line) {
		c := classes[line[i]]
		if line[i] == ' ' || line[i] == '/' || isQuote(line[i]) {
			seen, length, capitals = 0, 0, 0
			continue
		}
		if seen, length = seen|c, length+1; c == uppercase {
			capitals++
		}
		if length >= 6 && (seen&(uppercase|lowercase) != 0 && seen&(digit|symbol) != 0 || seen&lowercase != 0 && capitals > 3) {
			return true
		}
	}
	return false
}

// announced finds a value that the words before it announce.
func (d *document) announced(line field) {
	if !hasOddWord(line.value) {
		return
	}
	all := slices.DeleteFunc(d.fields(line), func(f field) bool { return f.value == "," })
	program, name, prose := "", "", d.rule == ruleText || d.rule == ruleLiteral || path.Ext(d.path) == "" && hasLabels(d.path) || strings.HasPrefix(line.value, "#")
	for i, f := range all {
		word := f.value
		if f = bare(f); name != "" && among(strings.ToLower(word), "= : => is 0 --plaintext ascii-text") {
			continue
		}
		if key, _, isPair := strings.Cut(strings.TrimRight(f.value, "="), "="); !strings.HasPrefix(word, "-") && !(isPair && isName(key)) && !d.expands(f) {
			d.guess(name, f)
		}
		next := ""
		if i+1 < len(all) {
			next = all[i+1].value
		}
		switch name = strings.Trim(f.value, "*:{\"'"); {
		case word == "Basic" && next != "" && isPrintable(decodeBase64(bare(all[i+1]).value)):
			auth := bare(all[i+1])
			_, auth.value, _ = strings.Cut(decodeBase64(auth.value), ":")
			d.guess("password", auth)
		case word == "PASS:" && d.rule != "yaml-file": // the result of a test
			name = ""
		case name == "Bearer":
			name = "token"
		case word != "" && word == shortFlag(program) && !containsAny(program, "mysql", "maria"), d.precedesPassword(all, i):
			name = "password"
		case strings.HasPrefix(word, "-p") && shortFlag(program) == "-p" && !d.expands(f):
			d.guess("password", bare(after(f, 2)))
		case strings.Contains(word, "="):
			d.pairInWord(f)
			name = ""
		case strings.HasSuffix(name, "_AUTH") && strings.ContainsAny(next, "/:"):
			d.guess("password", after(all[i+1], strings.IndexAny(next, "/:")+1))
		case prose && !strings.Contains(word, ":") && !strings.HasPrefix(word, "-") && !among(next, "= : => is") && !(word == "PASSWORD" && strings.HasPrefix(next, "'")):
			name = ""
		case strings.Contains(name, "/") || among(name, "passwd htpasswd chpasswd smbpasswd sshpass") && word == name && next != "=": // a program
			name = ""
		}
		if shortFlag(path.Base(f.value)) != "" {
			program = path.Base(f.value)
		}
	}
}

// expands reports whether a shell or a template would substitute a part of a word.
func (d *document) expands(f field) bool {
	return strings.Contains(f.value, "$") && !isGenerated(f.value) && (f.start == 0 || d.text[f.start-1] != '\'')
}

// pairInWord examines NAME=value and --from-literal=NAME=value.
func (d *document) pairInWord(f field) {
	for range 2 {
		name, _, ok := strings.Cut(f.value, "=")
		if !ok || !isName(name) {
			return
		}
		if f = bare(after(f, len(name)+1)); name == "login" && strings.Contains(f.value, ":") {
			name, f = "password", after(f, strings.Index(f.value, ":")+1)
		}
		if !d.expands(f) && !strings.Contains(strings.TrimRight(f.value, "="), "=") {
			d.guess(name, f)
		}
	}
}

func after(f field, n int) field {
	n = min(n, len(f.value))
	return field{f.value[n:], min(f.start+n, f.end), f.end}
}

// bare removes quotes, and the punctuation of a sentence or statement.
func bare(f field) field {
	if f.value != "" && isQuote(f.value[0]) {
		quote := f.value[:1]
		f = after(f, 1)
		f.value, _, _ = strings.Cut(f.value, quote)
	} else {
		f.value = strings.TrimRight(f.value, ",;.`\"'")
	}
	return f
}

func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// shortFlag adds the programs whose flag can also mean something else to those of passwordFlag.
func shortFlag(program string) string {
	switch program {
	case "mosquitto_pub", "mosquitto_sub", "zip", "unzip", "isql", "osql":
		return "-P"
	case "7z", "7za", "rar", "cqlsh", "rabbitmqadmin", "mysqlcheck", "mariadb-admin", "mongoexport", "mongoimport", "cypher-shell":
		return "-p"
	case "snmpwalk", "snmpget":
		return "-c"
	case "openssl":
		return "-k"
	}
	return passwordFlag(program)
}

// precedesPassword knows the directives and commands that have a password at a position.
func (d *document) precedesPassword(all []field, i int) bool {
	back := func(n int) string {
		if n > i {
			return ""
		}
		return all[i-n].value
	}
	switch word, first := all[i].value, all[0].value; {
	case first == "createUser":
		return containsAny(word, "SHA", "MD5", "AES", "DES")
	case first == "MONITOR":
		return i == 3
	case first == "com2sec":
		return i == 2
	case word == "key":
		return containsAny(d.path, "tac_plus", "tacacs", "keyring", "ceph", "rclone", "wireless") && d.rule != ruleLiteral || among(first, "tacacs-server radius-server crypto")
	case word == "BY":
		return back(1) == "IDENTIFIED"
	case i == len(all)-2 && i > 2 && slices.ContainsFunc(all[:2], func(f field) bool { return among(f.value, "htpasswd mosquitto_passwd") }):
		return slices.ContainsFunc(all, func(f field) bool { return strings.HasPrefix(f.value, "-") && strings.Contains(f.value, "b") })
	default:
		return word == "key-string" || among(back(1), "add_user change_password") || among(back(2), "message-digest-key authentication-key") && word == "md5"
	}
}

// parseColumns reads the columns of a CSV file whose heading names a credential.
func parseColumns(d *document) {
	r := csv.NewReader(strings.NewReader(d.text))
	r.LazyQuotes, r.FieldsPerRecord = true, -1
	if i := strings.IndexAny(d.text, ",;\t"); i >= 0 {
		r.Comma = rune(d.text[i])
	}
	names, err := r.Read()
	for err == nil && slices.ContainsFunc(names, mentionsSecret) {
		start := int(r.InputOffset())
		var row []string
		row, err = r.Read()
		for i, value := range row[:min(len(row), len(names))] {
			d.guess(strings.ReplaceAll(names[i], " ", "_"), field{value, start, int(r.InputOffset())})
		}
	}
}
