// Package credfile finds credentials by parsing the files that hold them.
//
// A password has no format, so no regular expression finds it. Its place does: the fifth field of a
// .pgpass line, or the value of a setting whose name ends in "password". The parsers skip what they
// do not understand and never fail, because files on servers are often templates, fragments or
// damaged.
package credfile

import (
	"bytes"
	"path"
	"slices"
	"strings"
)

// The classes of secrets.
const (
	Password      = "password"
	APIKey        = "api-key"
	Token         = "token"
	TLSCert       = "tls-cert"
	SSHKey        = "ssh-key"
	DBCredential  = "db-credential"
	EncryptionKey = "encryption-key"
	OAuthClient   = "oauth-client"
)

// Credential is a secret that a parser has found.
type Credential struct {
	Rule, Class string
	// Start and End are the bytes of the text that spell the value.
	Start, End int
	Value      string
	// Heuristic is set if the place only suggests a credential.
	Heuristic bool
	// Split is set for the password of a whole connection string, which another detector may also
	// have found.
	Split bool
	// Suppressed is the reason not to report the value, if there is one.
	Suppressed string
}

// document is a file that is being parsed.
type document struct {
	text  string
	path  string // in lowercase
	rule  string
	found []Credential
	// phrases is set for formats that hold no prose, in which "Open Sesame" is a password.
	phrases bool
	// heuristic is set while only values that look like credentials are accepted.
	heuristic bool
}

// field is a piece of a document, without its quotes and escapes.
type field struct {
	value      string
	start, end int
}

// Parse returns the credentials in a text. The path selects the format. The text is UTF-8 with LF
// line ends, and can be a part of the file.
func Parse(filePath string, text []byte) []Credential {
	filePath = plainPath(filePath)
	if isTranslation(filePath) || IsLockFile(filePath) {
		return nil
	}
	rule, parse := formatOf(filePath, text)
	heuristicRule, heuristics := heuristicsOf(filePath, rule, text)
	if parse == nil && heuristics == nil {
		return nil
	}
	d := &document{text: string(text), path: filePath, rule: rule}
	if parse != nil {
		parse(d)
	}
	d.rule, d.heuristic = heuristicRule, true
	for _, parse := range heuristics {
		earlier := len(d.found)
		parse(d)
		d.dropRepeated(earlier)
	}
	return d.found
}

// dropRepeated removes what the latest parser has found at a place that an earlier one has read.
func (d *document) dropRepeated(earlier int) {
	if earlier == 0 || earlier == len(d.found) {
		return
	}
	read := make([]bool, len(d.text))
	for _, c := range d.found[:earlier] {
		for i := c.Start; i < c.End && !c.Split; i++ {
			read[i] = true
		}
	}
	kept := slices.DeleteFunc(d.found[earlier:], func(c Credential) bool { return slices.Contains(read[c.Start:c.End], true) })
	d.found = d.found[:earlier+len(kept)]
}

// plainPath removes the suffixes of backups, templates and environments.
func plainPath(p string) string {
	const (
		backups  = "bak bk bkp backup old orig save tmp new copy disabled off"
		suffixes = backups + " gz bz xz zst dist example sample template tpl j erb dpkg-old dpkg-dist rpmsave rpmnew prod production staging dev"
	)
	p = "/" + strings.ToLower(strings.ReplaceAll(p, "!", "/"))
	for {
		p = strings.TrimRight(p, "~")
		ext := path.Ext(p)
		if ext == "" || ext == path.Base(p) {
			return p
		}
		word := strings.Trim(ext, ".0123456789-_")
		switch i := strings.LastIndexAny(word, "_-"); {
		case word == "" || among(word, suffixes) || strings.HasSuffix(p, ".conf.ext"):
			p = strings.TrimSuffix(p, ext)
		case i > 0 && among(word[i+1:], backups): // app.yml_old
			p = strings.TrimSuffix(p, ext) + "." + word[:i]
		default:
			return p
		}
	}
}

// formatOf returns the rule and the parser for a file, or no parser.
func formatOf(p string, text []byte) (rule string, parse func(*document)) {
	name, ext := path.Base(p), path.Ext(p)
	switch {
	case strings.Contains(name, "pgpass"):
		return "pgpass", parsePgpass
	case among(name, ".netrc _netrc netrc .authinfo") || strings.Contains(p, "/apt/auth.conf"):
		return "netrc", parseNetrc
	case among(name, "userlist.txt sasl_passwd chap-secrets pap-secrets ipsec.secrets rsyncd.secrets .passwd-s3fs passwd-s3fs"):
		return "password-table", parseTable
	case isSecretFile(p, text):
		return "secret-file", parseSecretFile
	case strings.HasSuffix(name, "_history") || strings.HasSuffix(name, "_history.txt") || among(name, ".history .histfile"):
		return "shell-history", parseScript
	case among(ext, ".service .socket .timer .mount .container") || ext == ".conf" && strings.HasSuffix(path.Dir(p), ".service.d"):
		return "systemd-unit", parseUnit
	case name == "crontab" || containsAny(p, "/cron.d/", "/spool/cron/"):
		return "crontab", parseScript
	case among(ext, ".sh .bash .zsh .ksh .fish .ps1 .psm1 .bat .cmd .sql .dockerfile") ||
		among(name, ".bashrc .bash_aliases .bash_profile .profile .zshrc .zshenv .zprofile .envrc dockerfile containerfile fstab"):
		return "script", parseScript
	case ext == ".tfstate":
		return "terraform-state", parseJSON
	case among(ext, ".json .jsonc .json5 .jsonl .ndjson") || name == ".dockercfg":
		return "json-file", parseJSON
	case among(ext, ".yaml .yml .kubeconfig"):
		return "yaml-file", parseYAML
	case among(ext, ".xml .pubxml .publishsettings .cscfg .udl .config") && startsWith(text, "<"):
		return "xml-file", parseXML
	case among(ext, ".php .inc .py .rb .js") && (containsAny(name, "config", "settings", "database", "secrets", "credentials") ||
		among(name, "env.php db.php connect.php connection.php gitlab.rb") || path.Base(path.Dir(p)) == "settings"):
		return "source-config", parseSource
	case ext == ".env" || among(name, "environment env env.list env.txt") || strings.HasPrefix(name, ".env.") || containsAny(p, "/etc/default/", "/etc/sysconfig/"):
		return "env-file", parseEnv
	case among(ext, ".ini .cnf .cfg .conf .config .cf .properties .toml .tfvars .hcl .nmconnection .repo .xml .local .localmacros") ||
		among(ext, ".secret .secrets .cred .creds .credentials .acl .reg") ||
		ext == "" || ext == name || ext == ".txt" && containsAny(name, "pass", "secret", "cred"):
		return formatByContent(text)
	}
	return "", nil
}

func formatByContent(text []byte) (rule string, parse func(*document)) {
	head := text[:min(len(text), 1024)]
	switch {
	case bytes.IndexByte(head, 0) >= 0:
		return "", nil
	case startsWith(head, "{"):
		return "json-file", parseJSON
	case startsWith(head, "<?xml") || startsWith(head, "<configuration"):
		return "xml-file", parseXML
	case startsWith(head, "#!"):
		if line, _, _ := bytes.Cut(head, []byte("\n")); !bytes.Contains(line, []byte("sh")) {
			return "", nil
		}
		return "script", parseScript
	case startsWith(head, "apiVersion:") || startsWith(head, "---") || bytes.Contains(head, []byte("\napiVersion:")):
		return "yaml-file", parseYAML
	}
	return "config-file", parseConfig
}

func startsWith(text []byte, prefix string) bool {
	return bytes.HasPrefix(bytes.TrimLeft(text, " \t\n"), []byte(prefix))
}

// among reports whether a word is in a list that is separated by spaces.
func among(word, list string) bool {
	for at := 0; word != ""; at++ {
		i := strings.Index(list[at:], word)
		if i < 0 {
			break
		}
		at += i
		if end := at + len(word); (at == 0 || list[at-1] == ' ') && (end == len(list) || list[end] == ' ') {
			return true
		}
	}
	return false
}

func containsAny(text string, parts ...string) bool {
	for _, part := range parts {
		if strings.Contains(text, part) {
			return true
		}
	}
	return false
}

// lines calls f with each line of a part of the document.
func (d *document) lines(start, end int, f func(line field)) {
	for line := range strings.Lines(d.text[start:end]) {
		f(d.trimmed(start, start+len(line)))
		start += len(line)
	}
}

// trimmed returns a part of the document without the white space around it.
func (d *document) trimmed(start, end int) field {
	start = end - len(strings.TrimLeft(d.text[start:end], " \t\n\ufeff\u00a0"))
	value := strings.TrimRight(d.text[start:end], " \t\n")
	return field{value, start, start + len(value)}
}

// add records a value that is a credential by its place.
func (d *document) add(class string, f field) {
	if !isIndirect(f.value) {
		d.found = append(d.found, Credential{d.rule, class, f.start, f.end, f.value, d.heuristic, false, doubt(f.value)})
	}
}

// setting records a value if its name says that it is a credential. The context has the names of
// the enclosing sections.
func (d *document) setting(context, name string, f field) {
	if d.addWordPressKey(name, f) {
		return
	}
	if _, value, ok := fallback(f); ok {
		f = value
	}
	if len(f.value) < minPassword {
		return
	}
	class := classOfName(name)
	if _, rest, ok := strings.Cut(f.value, "default"); ok && strings.HasPrefix(f.value, "{{") { // Jinja, Helm
		if rest = strings.TrimLeft(rest, "( "); rest != "" && isQuote(rest[0]) {
			f.value, _ = unquote(rest)
			d.guess(name, f)
		}
		return
	}
	if class == "" || d.heuristic || !d.isPlausible(class, name, f.value) {
		d.guess(name, f)
		return
	}
	if class == Password && (namesDatabase(context+" "+name+" "+path.Base(d.path)) || strings.Contains(d.path, "/mysql/")) {
		class = DBCredential
	}
	d.add(class, f)
}
