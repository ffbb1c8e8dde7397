package codec

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

var propertiesStyles = map[string]style{
	"properties":        propertiesStyle(""),
	"properties-stored": propertiesStyle("=:#!"), // as Properties.store writes it
}

func propertiesStyle(marked string) style {
	escape := backslashed(marked, isNotASCII)
	return style{holds: isLiteral, escape: func(v string) string {
		if v = escape(v); skip(v, 0, " =:") > 0 {
			return `\` + v
		}
		return v
	}}
}

func readProperties(d *document) bool {
	const space = " \t\f"
	text, top := d.text, &scope{}
	for i := skip(text, 0, space+"\r\n"); i < len(text); i = skip(text, until(text, i, "\n"), space+"\r\n") {
		if text[i] == '#' || text[i] == '!' {
			continue
		}
		key, keyOK := propertiesText(text, i, space+"=:\r\n")
		if i = skip(text, key.end, space); byteAt(text, i) == '=' || byteAt(text, i) == ':' {
			i = skip(text, i+1, space)
		}
		v, ok := propertiesText(text, i, "\r\n")
		if !keyOK || !ok {
			return false
		}
		d.add(top, key.value, v, "properties", "properties-stored")
		i = v.end
	}
	return true
}

func propertiesText(text string, i int, stop string) (setting, bool) {
	start := i
	var units []uint16
	for i < len(text) && strings.IndexByte(stop, text[i]) < 0 {
		r, size := utf8.DecodeRuneInString(text[i:])
		if i += size; r != '\\' {
			units = utf16.AppendRune(units, r)
			continue
		}
		r, size = utf8.DecodeRuneInString(text[i:])
		switch named := strings.IndexRune("nrtf", r); {
		case size == 0:
		case r == '\r' || r == '\n':
			i = skip(text, until(text, i, "\n")+1, " \t\f")
		case r == 'u':
			unit, err := strconv.ParseUint(text[i+1:min(i+5, len(text))], 16, 16)
			if err != nil || i+5 > len(text) {
				return setting{end: i}, false
			}
			units, i = append(units, uint16(unit)), i+5
		case named >= 0:
			units, i = append(units, uint16("\n\r\t\f"[named])), i+1
		default:
			units, i = utf16.AppendRune(units, r), i+size
		}
	}
	value := string(utf16.Decode(units))
	// Programs read other bytes than ASCII as ISO 8859-1 or as UTF-8.
	exact := isLiteral(value) && !strings.ContainsFunc(text[start:i], isNotASCII) && !strings.ContainsRune(value, utf8.RuneError)
	return setting{start, i, value, exact}, true
}
