package credfile

import (
	"path"
	"strings"
)

// word is a word of a shell command.
type word struct {
	field
	quoted bool
	// expands is set if a shell would substitute a part of the word.
	expands bool
}

// parseScript reads shell and PowerShell commands, as in scripts, histories and crontabs.
func parseScript(d *document) {
	d.phrases = true
	d.commands(0, len(d.text))
}

// parseUnit reads the settings of a systemd unit that hold variables and commands.
func parseUnit(d *document) {
	d.phrases = true
	continued := false
	d.lines(0, len(d.text), func(line field) {
		name, value, _ := strings.Cut(line.value, "=")
		switch name = strings.TrimSpace(name); {
		case continued:
			d.commands(line.start, line.end)
		case name == "SetCredential":
			if _, credential, ok := strings.Cut(value, ":"); ok {
				d.add(Password, field{credential, line.end - len(credential), line.end})
			}
		case name == "Environment" || name == "Options" || strings.HasPrefix(name, "Exec"):
			d.commands(line.end-len(value), line.end)
		}
		continued = strings.HasSuffix(line.value, `\`)
	})
}

func (d *document) commands(start, end int) {
	var command []word
	d.lines(start, end, func(line field) {
		// MySQL's history escapes spaces.
		if strings.Contains(line.value, `\040`) {
			line.value = strings.ReplaceAll(line.value, `\040`, "    ")
		}
		for at := 0; at < len(line.value); {
			switch c := line.value[at]; {
			case c == ';' || c == '|' || c == '&':
				d.command(command)
				command, at = command[:0], at+1
			case c == ' ' || c == '\t' || line.value[at:] == `\`:
				at++
			default:
				w, n := readWord(line.value[at:])
				w.start, w.end = line.start+at, line.start+at+n
				command, at = append(command, w), at+n
			}
		}
		if !strings.HasSuffix(line.value, `\`) {
			d.command(command)
			command = command[:0]
		}
	})
	d.command(command)
}

func readWord(text string) (w word, n int) {
	var b strings.Builder
	var quote byte
	for ; n < len(text) && (quote != 0 || strings.IndexByte(" \t;|&", text[n]) < 0); n++ {
		switch c := text[n]; {
		case c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			quote, w.quoted = c, true
		case c == '\\' && quote != '\'' && n+1 < len(text) && strings.IndexByte("\"'\\$`!&; ", text[n+1]) >= 0:
			n++
			b.WriteByte(text[n])
		default:
			w.expands = w.expands || quote != '\'' && (c == '`' || c == '$' && n+1 < len(text) && strings.IndexByte(" \"", text[n+1]) < 0 && !strings.HasPrefix(text[n:], "$env:") && n > 0)
			b.WriteByte(c)
		}
	}
	w.value = b.String()
	return w, n
}

// tail returns the end of a word.
func (w word) tail(value string) field {
	return field{value, max(w.start, w.end-len(value)-1), w.end}
}

func (d *document) command(all []word) {
	program := ""
	for i, w := range all {
		if name := strings.TrimSuffix(strings.ToLower(path.Base(w.value)), ".exe"); passwordFlag(name) != "" {
			program = name
		}
		if w.quoted && len(w.value) < len(d.text[w.start:w.end])-1 && containsAny(strings.ToLower(w.value), " password '", " identified by '") {
			d.quotedSQL(w)
		}
		d.argument(program, w)
		if i+1 < len(all) && !all[i+1].expands && !strings.HasPrefix(all[i+1].value, "-") {
			d.pair(program, all[:i+1], all[i+1], all[i+2:])
		}
	}
}

// passwordFlag returns the short flag with which a program takes a password.
func passwordFlag(program string) string {
	switch {
	case among(program, "mysql mysqldump mysqladmin mariadb mariadb-dump mongo mongosh mongodump mongorestore sshpass login"):
		return "-p"
	case among(program, "redis-cli valkey-cli"):
		return "-a"
	case among(program, "sqlcmd bcp ipmitool"):
		return "-P"
	case among(program, "ldapsearch ldapadd ldapmodify ldapdelete ldapwhoami"):
		return "-w"
	}
	return ""
}

func classOfProgram(program string) string {
	if namesDatabase(program) || among(program, "valkey-cli bcp") {
		return DBCredential
	}
	return Password
}

// argument examines NAME=value, --password=value, /password:value and -pvalue.
func (d *document) argument(program string, w word) {
	if w.expands {
		return
	}
	if value, ok := strings.CutPrefix(w.value, "-p"); ok && passwordFlag(program) == "-p" && program != "login" {
		d.add(classOfProgram(program), w.tail(value))
		return
	}
	name, value, ok := strings.Cut(w.value, "=")
	if !ok && strings.HasPrefix(w.value, "/") {
		name, value, ok = strings.Cut(w.value[1:], ":")
	}
	if name = strings.TrimPrefix(strings.TrimLeft(name, "#"), "$env:"); ok && isName(strings.TrimPrefix(name, "$")) {
		d.setting(program, name, w.tail(value))
	}
	if _, option, ok := strings.Cut(w.value, ",password="); ok { // mount options
		password, _, _ := strings.Cut(option, ",")
		d.add(Password, field{password, w.tail(option).start, w.end})
	}
}

// pair examines a value that the words before it announce.
func (d *document) pair(program string, before []word, value word, after []word) {
	back := func(n int) string {
		if n > len(before) {
			return ""
		}
		return strings.ToLower(before[len(before)-n].value)
	}
	switch previous := before[len(before)-1].value; {
	case previous == passwordFlag(program) && previous != "":
		if !containsAny(program, "mysql", "maria") { // their -p prompts, and the next word is a database
			d.add(classOfProgram(program), value.field)
		}
	case strings.HasPrefix(previous, "-") && isName(previous) && back(1) != "-string":
		if !containsAny(program, "mysql", "maria") && !strings.HasPrefix(value.value, "(") {
			d.setting(program, previous, value.field)
		}
	case previous == "=" && value.quoted || back(2) == "env" && len(before) == 2 && !strings.Contains(previous+value.value, "=") || back(2) == "setx":
		name := previous
		if previous == "=" {
			name = back(2)
		}
		d.setting(program, name, value.field)
	case value.quoted && (back(1) == "by" && back(2) == "identified" || back(1) == "password" && isSQL(before[0].value)):
		d.add(DBCredential, value.field)
	case back(1) == "auth" && len(before) == 1 && strings.Contains(d.path, "redis") && len(after) == 0:
		d.add(DBCredential, value.field)
	case strings.HasSuffix(back(1), "convertto-securestring") || back(1) == "-string" && strings.HasSuffix(back(2), "convertto-securestring"):
		if len(after) > 0 && strings.EqualFold(after[0].value, "-AsPlainText") {
			d.add(Password, value.field)
		}
	case back(3) == "net" && back(2) == "user" || strings.HasPrefix(back(1), "/user:"):
		if !strings.HasPrefix(value.value, "/") {
			d.add(Password, value.field)
		}
	}
}

func isSQL(first string) bool { return among(strings.ToLower(first), "create alter") }

// quotedSQL reads a statement that is an argument, as in psql -c "ALTER USER app PASSWORD '...'".
func (d *document) quotedSQL(w word) {
	if d.text[w.start] == '"' && d.text[w.end-1] == '"' && !strings.Contains(d.text[w.start+1:w.end-1], `"`) && !w.expands {
		d.commands(w.start+1, w.end-1)
	}
}
