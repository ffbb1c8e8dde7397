package codec

import (
	"path"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// A reader reports whether it understood the whole file.
var readers = map[string]func(*document) bool{
	"dotenv": readDotenv, "shell": readShell, "yaml": readYAML, "compose": readYAML, "json": readJSON,
	"toml": readTOML, "ini": readINI, "properties": readProperties, "xml": readXML, "php": readPHP,
	"wp-config": readPHP, "pgpass": readPgpass, "mycnf": readMyCnf, "netrc": readNetrc, "urls": readURLs,
	"postfix": readPostfix,
}

var (
	copySuffix = lazyregexp.New(`^(.+)(~|\.(bak|backup|old|orig|save|new|dist|example|sample|local|prod|production|staging|dev|dpkg-\w+|rpm\w+|[\d_-]+))$`)
	shebang    = lazyregexp.New(`^#!.*[/ ](ba|da|k|z)?sh\s`)
	mysqlGroup = lazyregexp.New(`(?m)^\[(client|mysql|mariadb)[\w-]*\]`)
	firstLine  = lazyregexp.New(`(?m)^[ \t]*([^#;\s].*)`)
)

// FormatOf returns the format that a file's name or first line suggests, or "".
func FormatOf(file string, data []byte) string {
	file = "/" + strings.ToLower(strings.ReplaceAll(strings.ReplaceAll(file, `\`, "/"), "!", "/"))
	name := path.Base(file)
	for m := copySuffix.FindStringSubmatch(name); m != nil; m = copySuffix.FindStringSubmatch(name) {
		name = m[1]
	}
	ext, head := path.Ext(name), strings.TrimPrefix(string(data[:min(len(data), 8192)]), bom)
	switch {
	case among(ext, ".yaml .yml") && (strings.HasPrefix(name, "docker-") || strings.Contains(name, "compose")):
		return "compose"
	case among(ext, ".yaml .yml .kubeconfig"):
		return "yaml"
	case among(ext, ".json .tfstate"):
		return "json"
	case (strings.HasPrefix(name, "wp-config") || strings.Contains(file, "/etc/wordpress/")) && ext == ".php":
		return "wp-config"
	case among(ext, ".toml .properties .xml .php"):
		return ext[1:]
	case among(ext, ".sh .bash .zsh .ksh .envrc .bashrc .bash_profile .profile .zshrc .zshenv .zprofile") || shebang.MatchString(head):
		return "shell"
	case ext == ".pgpass" || among(name, "pgpass pgpass.conf"):
		return "pgpass"
	case ext == ".netrc" || among(name, "_netrc netrc .authinfo") || strings.Contains(file, "/apt/auth.conf"):
		return "netrc"
	case among(name, "my.cnf .my.cnf my.ini") || ext == ".cnf" && mysqlGroup.MatchString(head):
		return "mycnf"
	case ext == "" && (strings.HasPrefix(name, "sasl_pass") || strings.Contains(file, "/postfix/") && strings.Contains(name, "passw")):
		return "postfix"
	case name == ".git-credentials":
		return "urls"
	case ext == ".env" || among(name, "env environment") || strings.HasPrefix(name, ".env."):
		return "dotenv"
	case strings.Contains(file, "/etc/default/") || strings.Contains(file, "/etc/sysconfig/"):
		return "shell"
	case among(ext, ".ini .npmrc"):
		return "ini"
	case ext == "" || ext == name || among(ext, ".conf .config .cfg .cnf .cf .repo .inc"):
		return formatByContent(head)
	}
	return ""
}

func formatByContent(head string) string {
	m := firstLine.FindStringSubmatch(head)
	if m == nil || strings.HasPrefix(head, "#!") {
		return ""
	}
	switch line := m[1]; {
	case strings.HasPrefix(line, "<?php"):
		return "php"
	case strings.HasPrefix(line, "<?xml") || strings.HasPrefix(line, "<configuration"):
		return "xml"
	case line[0] == '{':
		return "json"
	case strings.HasPrefix(line, "---") || strings.HasPrefix(line, "apiVersion:"):
		return "yaml"
	case strings.HasPrefix(line, "export "):
		return "shell"
	case iniSection.MatchString(line) || envAssignment.MatchString(line):
		return "ini"
	}
	return ""
}
