package codec

import (
	"slices"
	"strings"
)

// An INI or .env file does not name its reader, which can be a shell. A suffix restricts a quoting
// to the values that a shell reads unchanged, or at least does not execute. The quotings without a
// suffix stay as they were released. See docs/internals/design/adoption.md#unknown-readers.
const literal, inert = "-literal", "-inert"

// PHP takes an unquoted INI value for an expression. These suffixes allow the values that it reads
// unchanged; also those that it reports as a syntax error; and all, in a file that it cannot read.
const forPHP, noExpression, notForPHP = "-php", "-noexpr", "-nophp"

// onlyASCII is the suffix for a file that declares another encoding than UTF-8.
const onlyASCII = "-ascii"

var (
	isInertWord   = all(matching(`^[[:^ascii:]\w.,:/@+*?=!^~%$\[\]{}-]*$`), avoiding(`\$[\[{]`))
	isLiteralWord = all(isInertWord, avoiding(`\$|(^|:)~`))
	isInertText   = avoiding("`|\\$[(\\[{]")
	isLiteralText = without("`$")
	// PHP takes the other marks for operators, and these words for constants.
	isPHPWord       = matching(`^[\pL\pN_.,:/@+*?-]*$`)
	isNotPHPKeyword = avoiding(`(^| )((?i:true|false|yes|no|on|off|none|null)|INF|NAN|STD(IN|OUT|ERR)|SIG[A-Z]{2,6}|(E|M|PHP|INI|LOG|LC|DATE|PATH|DIRECTORY|SORT|JSON)_[A-Z_]{1,16})( |$)`)
	// excludesPHP finds "key: value", or an unquoted value that is a syntax error in PHP.
	excludesPHP = matching(`(?m)^[\w.-]+[ \t]*(:[ \t]|=[^"';\n]*(=|[\w%][!(]))`)
	// suggestsPHP finds its tag, or quotes in a section, which Python would keep.
	suggestsPHP = matching(`(?m)<\?php|^\[(?s:.*)^[\w.-]+[ \t]*=[ \t]*"`)
)

// The decoder selects the first quoting that can hold the original value, because that value shows
// what the reader accepts.
func unquotedINI(php, shell bool) []string {
	quotings := []string{"ini-plain", "ini-bare", "ini-percent"}
	if php || shell {
		quotings = slices.Insert(quotings, 0, "ini-plain"+literal, "ini-percent"+literal, "ini-bare"+inert, "ini-percent"+inert)
	}
	var variants []string
	if php {
		variants = append(variants, "ini-word")
	}
	for _, q := range quotings {
		if php {
			variants = append(variants, q+forPHP)
		}
		variants = append(variants, q+notForPHP)
	}
	return variants
}

func outermost(quoting string) string { return quoting[strings.LastIndex(quoting, "+")+1:] }

var dropPHPSuffix = replacing(forPHP, "", noExpression, "", notForPHP, "")

func quotedINI(quote byte) []string {
	if quote == '\'' {
		return []string{"ini-single"}
	}
	return []string{"ini-double" + literal, "ini-double" + inert, "ini-double"}
}

// executable reports whether a quoting accepts values that a shell would execute.
func executable(quoting string) bool {
	inner, _, _ := strings.Cut(quoting, "+")
	return among(dropPHPSuffix(outermost(quoting)), "ini-plain ini-bare ini-percent ini-double env-bare") &&
		!among(inner, "url-password url-password-lower url-password-base64")
}

var (
	hasNoPHPOperator   = all(without("^|&"), avoiding(`\$( |$)|  `))
	isPHPText          = all(hasNoPHPOperator, without("~!=()"))
	isNotPHPExpression = all(isNotPHPKeyword, avoiding(`^[!~(]`))
)

func restrictedStyle(name string) (style, bool) {
	i := strings.LastIndex(name, "-")
	if i < 0 || len(name) > 40 {
		return style{}, false
	}
	base, suffix := name[:i], name[i:]
	s, known := styleOf(base)
	word, text := isLiteralWord, isLiteralText
	if suffix == inert {
		word, text = isInertWord, isInertText
	}
	switch shell, ini := (suffix == literal || suffix == inert) && executable(base), strings.HasPrefix(base, "ini-"); {
	case shell && s.open == "":
		s.holds = all(s.holds, word)
	case shell:
		s.holds = all(s.holds, text)
	case ini && suffix == forPHP:
		s.holds, s.whole = all(s.holds, isPHPText), isNotPHPKeyword
	case ini && suffix == noExpression:
		s.holds, s.whole = all(s.holds, hasNoPHPOperator), isNotPHPExpression
	case ini && suffix == notForPHP:
	case strings.HasPrefix(base, "xml-") && suffix == onlyASCII:
		s.holds, s.otherwise = all(s.holds, isASCII), ""
	default:
		known = false
	}
	return s, known
}
