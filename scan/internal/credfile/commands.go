package credfile

import (
	"path"
	"slices"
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
	var piped word // what an echo or a PowerShell literal passes to the command
	d.lines(start, end, func(line field) {
		// MySQL's history escapes spaces.
		if strings.Contains(line.value, `\040`) {
			line.value = strings.ReplaceAll(line.value, `\040`, "    ")
		}
		for at := 0; at < len(line.value); {
			switch c := line.value[at]; {
			case c == ';' || c == '|' || c == '&':
				d.command(command, piped)
				if piped = (word{}); c == '|' && (len(command) == 1 && command[0].quoted || len(command) > 1 && command[len(command)-1].quoted && command[len(command)-2].value == "=" ||
					len(command) > 1 && slices.ContainsFunc(command[:len(command)-1], prints)) {
					piped = command[len(command)-1]
				}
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
			d.command(command, piped)
			command, piped = command[:0], word{}
		}
	})
	d.command(command, piped)
}

// prints applies to any word of a command, because RUN, sudo or a schedule can precede the program.
func prints(w word) bool { return among(programOf(w.value), "echo printf") }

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

func (d *document) command(all []word, piped word) {
	program, substituted := "", false
	for i, w := range all {
		if name := programOf(w.value); passwordFlag(name) != "" || among(name, "curl smbclient sqlplus expdp impdp") {
			program, substituted = name, strings.Contains(w.value, "$(")
		} else if program == "sshpass" && among(name, "ssh scp sftp rsync") { // their -p is no password
			program = ""
		}
		if substituted && i == len(all)-1 && d.text[w.end-1] == ')' {
			w.value = strings.TrimSuffix(w.value, ")")
		}
		if w.quoted {
			d.quotedCommand(w)
		}
		if piped.value != "" && !piped.expands {
			d.input(w.value, piped.field)
		}
		d.argument(program, w)
		if i+1 < len(all) && !all[i+1].expands && !strings.HasPrefix(all[i+1].value, "-") {
			d.pair(program, all[:i+1], all[i+1], all[i+2:])
		}
	}
}

// programOf also recognizes the program in NAME=$(program.
func programOf(word string) string {
	return strings.TrimSuffix(strings.ToLower(path.Base(word[strings.LastIndexAny(word, "(`")+1:])), ".exe")
}

// input examines what a command reads from a pipe, if one of its words says that it is a password.
func (d *document) input(word string, f field) {
	switch programOf(word) {
	case "chpasswd":
		_, f.value, _ = strings.Cut(f.value, ":")
		d.add(Password, f)
	case "--password-stdin", "-asplaintext":
		d.add(Password, f)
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
	if name, _, ok := fallback(w.field); ok { // : ${NAME:=value}
		d.setting(program, name, w.field)
	}
	if _, value, _ := strings.Cut(w.value, "="); w.expands {
		if _, _, ok := fallback(field{value: value}); !ok {
			return
		}
	}
	if login, _, ok := strings.Cut(w.value, "@"); ok && among(program, "sqlplus expdp impdp") {
		_, password, _ := strings.Cut(login, "/")
		d.add(DBCredential, field{password, w.start, w.end})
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
		if w.quoted && containsAny(d.text[max(w.end-2, 0):w.end], "',", `",`) { // a list in SQL
			value = strings.TrimSuffix(value, ",")
		}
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
	case program == "curl" && among(previous, "-u --user"):
		_, value.value, _ = strings.Cut(value.value, ":")
		d.add(Password, value.field)
	case program == "smbclient" && previous == "-U":
		_, value.value, _ = strings.Cut(value.value, "%")
		d.add(Password, value.field)
	case among(previous, "-pass -passin -passout -password") && strings.HasPrefix(value.value, "pass:"): // OpenSSL
		d.add(Password, value.tail(value.value[len("pass:"):]))
	case strings.HasPrefix(previous, "-") && isName(previous) && back(1) != "-string":
		if !containsAny(program, "mysql", "maria") && !strings.HasPrefix(value.value, "(") {
			d.setting(program, previous, value.field)
		}
	case previous == "=" && value.quoted || back(2) == "env" && len(before) == 2 && !strings.Contains(previous+value.value, "=") || back(2) == "setx":
		name := previous
		if previous == "=" {
			name, value.field = back(2), d.literalIn(value.field)
		}
		d.setting(program, name, value.field)
	case value.quoted && (back(1) == "by" && (back(2) == "identified" || back(4) == "identified") || back(1) == "password" && isSQL(before[0].value)):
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

// literalIn removes what SQL and PowerShell write around a string, as in N'...' and '...').
func (d *document) literalIn(f field) field {
	if raw := strings.TrimPrefix(d.text[f.start:f.end], "N"); raw != "" && isQuote(raw[0]) {
		if value, n := unquote(raw); n > 0 && strings.Trim(raw[n:], ",)") == "" {
			f.value = value
		}
	}
	return f
}

func isSQL(first string) bool { return among(strings.ToLower(first), "create alter") }

// quotedCommand reads a statement, a command or Java options in quotes, as in
// psql -c "ALTER USER app PASSWORD '...'" and alias db='mysql -p...'.
func (d *document) quotedCommand(w word) {
	raw := d.text[w.start:w.end]
	i := strings.IndexAny(raw, `"'`)
	if i < 0 || i == len(raw)-1 || i+1+strings.IndexByte(raw[i+1:], raw[i]) != len(raw)-1 {
		return
	}
	start, end := w.start+i+1, w.end-1
	isClient := func(word string) bool { return word != "login" && passwordFlag(programOf(word)) != "" }
	switch inner := d.text[start:end]; {
	case !w.expands && containsAny(strings.ToLower(inner), " password '", " by '"), slices.ContainsFunc(strings.Fields(inner), isClient):
		d.commands(start, end)
	case strings.HasPrefix(inner, "-D") || strings.Contains(inner, " -D"):
		d.embedded(start, end)
	}
}
