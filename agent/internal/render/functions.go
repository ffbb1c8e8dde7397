package render

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	"github.com/Masterminds/sprig/v3"
	"go.yaml.in/yaml/v2" // the version that Vault uses: later ones indent and fold differently
	"golang.org/x/text/cases"
	"golang.org/x/text/language"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// helpers returns the functions without state. Their names, the order of their arguments and their
// results are those of Vault Agent.
func helpers() template.FuncMap {
	all := template.FuncMap{
		"base64Encode":    func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) },
		"base64URLEncode": func(s string) string { return base64.URLEncoding.EncodeToString([]byte(s)) },
		"base64Decode":    func(s string) (string, error) { return asText(base64.StdEncoding.DecodeString(s)) },
		"base64URLDecode": func(s string) (string, error) { return asText(base64.URLEncoding.DecodeString(s)) },
		"md5sum":          func(s string) string { return fmt.Sprintf("%x", md5.Sum([]byte(s))) },
		"sha256Hex":       func(s string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(s))) },
		"hmacSHA256Hex":   hmacSHA256Hex,
		"encode":          encode,

		"indent":          indent,
		"join":            func(separator string, parts []string) string { return strings.Join(parts, separator) },
		"split":           split,
		"splitToMap":      splitToMap,
		"replaceAll":      func(old, replacement, s string) string { return strings.ReplaceAll(s, old, replacement) },
		"regexMatch":      regexp.MatchString,
		"regexReplaceAll": regexReplaceAll,
		"toLower":         strings.ToLower,
		"toUpper":         strings.ToUpper,
		"toTitle":         func(s string) string { return cases.Title(language.Und, cases.NoLower).String(s) },
		"trim":            func(cutset, s string) string { return strings.Trim(s, cutset) },
		"trimPrefix":      func(prefix, s string) string { return strings.TrimPrefix(s, prefix) },
		"trimSuffix":      func(suffix, s string) string { return strings.TrimSuffix(s, suffix) },
		"trimSpace":       strings.TrimSpace,
		"timestamp":       timestamp,

		"parseBool":  zeroIfEmpty(strconv.ParseBool),
		"parseFloat": zeroIfEmpty(func(s string) (float64, error) { return strconv.ParseFloat(s, 64) }),
		"parseInt":   zeroIfEmpty(func(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) }),
		"parseUint":  zeroIfEmpty(func(s string) (uint64, error) { return strconv.ParseUint(s, 10, 64) }),
		"parseJSON":  document(json.Unmarshal),
		"parseYAML":  document(yaml.Unmarshal),

		"toJSON":                toJSON("", true),
		"toJSONPretty":          toJSON("  ", true),
		"toUnescapedJSON":       toJSON("", false),
		"toUnescapedJSONPretty": toJSON("  ", false),
		"toYAML": func(v any) (string, error) {
			text, err := yaml.Marshal(v)
			return strings.TrimSpace(string(text)), err
		},
	}
	maps.Copy(all, collectionFunctions())
	maps.Copy(all, mathFunctions())
	for name, f := range sprig.HermeticTxtFuncMap() { // without those that read the environment or resolve names
		all["sprig_"+name] = f
	}
	all["mergeMap"], all["mergeMapWithOverride"] = all["sprig_mustMerge"], all["sprig_mustMergeOverwrite"]
	return all
}

// encode has no counterpart in Vault Agent.
func encode(quoting, value string) (string, error) {
	text, err := codec.Encode(quoting, value)
	if err != nil {
		return "", safe(err.Error())
	}
	return text, nil
}

func asText(data []byte, err error) (string, error) { return string(data), err }

func hmacSHA256Hex(message, key string) string {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(message))
	return hex.EncodeToString(mac.Sum(nil))
}

// indent leaves empty lines empty.
func indent(spaces int, s string) (string, error) {
	if spaces < 0 || spaces > MaxSize {
		return "", safe("invalid number of spaces")
	}
	var out strings.Builder
	for line := range strings.Lines(s) {
		if line != "\n" {
			out.WriteString(strings.Repeat(" ", spaces))
		}
		if out.WriteString(line); out.Len() > MaxSize {
			return "", errTooLarge
		}
	}
	return out.String(), nil
}

func split(separator, s string) []string {
	if s = strings.TrimSpace(s); s == "" {
		return []string{}
	}
	return strings.Split(s, separator)
}

func splitToMap(between, inside, s string) map[string]string {
	pairs := map[string]string{}
	for _, pair := range split(between, s) {
		if key, value, found := strings.Cut(pair, inside); found {
			pairs[key] = value
		}
	}
	return pairs
}

func regexReplaceAll(pattern, replacement, s string) (string, error) {
	expression, err := regexp.Compile(pattern)
	if err != nil {
		return "", safe("invalid regular expression")
	}
	return expression.ReplaceAllString(s, replacement), nil
}

func timestamp(layout ...string) (string, error) {
	switch now := time.Now().UTC(); {
	case len(layout) == 0:
		return now.Format(time.RFC3339), nil
	case len(layout) > 1:
		return "", safe("timestamp takes at most one layout")
	case layout[0] == "unix":
		return strconv.FormatInt(now.Unix(), 10), nil
	default:
		return now.Format(layout[0]), nil
	}
}

func zeroIfEmpty[T any](convert func(string) (T, error)) func(string) (T, error) {
	return func(s string) (zero T, _ error) {
		if s == "" {
			return zero, nil
		}
		return convert(s)
	}
}

func document(unmarshal func([]byte, any) error) func(string) (any, error) {
	return func(s string) (value any, err error) {
		if s == "" {
			return map[string]any{}, nil
		}
		err = unmarshal([]byte(s), &value)
		return value, err
	}
}

func toJSON(indent string, escapeHTML bool) func(any) (string, error) {
	return func(value any) (string, error) {
		var out strings.Builder
		encoder := json.NewEncoder(&out)
		encoder.SetIndent("", indent)
		encoder.SetEscapeHTML(escapeHTML)
		err := encoder.Encode(value)
		return strings.TrimSpace(out.String()), err
	}
}

// environment has variables as NAME=value.
type environment []string

// credential matches the variables with which the agent itself authenticates.
var credential = lazyregexp.New(`(?i)^(CONCLAVE|VAULT)_(TOKEN|SECRET_ID)$`)

func (e environment) lookup(name, otherwise string) (string, error) {
	if credential.MatchString(name) {
		return "", safe("templates cannot read the agent's credentials")
	}
	for _, variable := range slices.Backward(e) {
		if value, found := strings.CutPrefix(variable, name+"="); found {
			return value, nil
		}
	}
	return otherwise, nil
}

func (e environment) functions() template.FuncMap {
	return template.FuncMap{
		"env":          func(name string) (string, error) { return e.lookup(name, "") },
		"envOrDefault": e.lookup,
		"mustEnv": func(name string) (string, error) {
			value, err := e.lookup(name, "")
			if err == nil && value == "" {
				err = safe("the environment variable is not set or is empty")
			}
			return value, err
		},
	}
}
