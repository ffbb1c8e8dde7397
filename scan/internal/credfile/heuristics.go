package credfile

import (
	"bytes"
	"path"
	"strings"
)

const ruleLiteral, ruleText = "source-literal", "text-file"

// heuristicsOf returns the parsers that run after that of the file's format, and their rule.
func heuristicsOf(p, format string, text []byte) (rule string, parsers []func(*document)) {
	const languages = ".py .js .ts .go .java .c .h .php .rb .mjs .cjs .jsx .tsx .mts .cts .vue .svelte .coffee .kt .kts .scala .sbt .groovy .gradle .cs .fs .vb .vbs .asp .aspx .jsp " +
		".cc .cpp .cxx .hpp .ino .m .mm .swift .rs .dart .inc .phtml .rake .pl .pm .cgi .lua .r .jl .ex .exs .erl .clj .edn .hs .pas .tcl .wsgi .zig .nim .el " +
		".tf .bicep .pp .nix .jsonnet .libsonnet .cue .nomad .html .htm .jenkinsfile"
	switch name, ext := path.Base(p), path.Ext(p); {
	case bytes.IndexByte(text[:min(len(text), 1024)], 0) >= 0, among(ext, ".map .css .scss .svg .po .pot .sum .s .pem .crt .proto .strings .resx .xlf"):
	case ext == ".log":
		return ruleText, append(parsers, parseLiterals, parseAnnounced, parseNearby)
	case ext == ".ipynb":
		return ruleLiteral, append(parsers, parseNotebook)
	case among(ext, languages) || among(name, "jenkinsfile vagrantfile rakefile fastfile") || format == "" && startsWith(text, "#!"):
		return ruleLiteral, append(parsers, parseLiterals)
	case among(ext, ".csv .tsv"):
		return ruleText, append(parsers, parseColumns)
	case among(format, "config-file script"):
		return format, append(parsers, parseLiterals, parseAnnounced, parseKeyTable, parseNearby)
	case format == "yaml-file" && bytes.Contains(text, []byte("encryptedData:")):
	case among(format, "yaml-file env-file shell-history crontab systemd-unit"):
		return format, append(parsers, parseAnnounced, parseKeyTable, parseNearby)
	case format == "xml-file":
		return format, append(parsers, parseNearby)
	case format != "":
	case among(ext, ".key .keys .keyring .ovpn .args .res .sls .mk .cnf .password"):
		return "config-file", append(parsers, parseAnnounced, parseKeyTable, parseNearby)
	case startsWith(text, "<?xml") || ext == ".plist" || strings.HasSuffix(ext, "proj"):
		return "xml-file", append(parsers, parseXML)
	default:
		return ruleText, append(parsers, parseAnnounced, parseKeyTable, parseNearby)
	}
	return "", nil
}

// IsLockFile recognizes the files in which package managers record the URLs of packages.
func IsLockFile(p string) bool {
	return among(strings.ToLower(p[strings.LastIndexAny(p, "/!")+1:]), "package-lock.json npm-shrinkwrap.json pnpm-lock.yaml yarn.lock deno.lock pipfile.lock poetry.lock")
}

func isTranslation(p string) bool {
	return among(path.Ext(p), ".json .yaml .yml .properties .xml .php .js .ini .toml .txt .ts .inc") &&
		containsAny(p, "/locale/", "/locales/", "/_locales/", "/i18n/", "/l10n/", "/lang/", "/langs/", "/language/", "/languages/", "/localization/", "/translations/", "/nls/")
}

// hasLabels recognizes the files in which a plain word after "password" is text for people.
func hasLabels(p string) bool {
	name := path.Base(p)
	all := words(strings.TrimSuffix(name, path.Ext(name)))
	return len(all) > 0 && (among(all[0], "news readme changelog changes todo install copying license faq history authors copyright control templates makefile messages strings labels") ||
		among(all[len(all)-1], "ar bg br cs da de el en es et fi fr he hr hu it ja ko lt lv nb nl pl pt ro ru sk sl sv tr vi zh cn tw schema"))
}
