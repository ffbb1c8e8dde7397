package codec

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

var jsonStyles = map[string]style{
	"json": {open: `"`, close: `"`, escape: backslashed(`"`, nil)},
	// As Python, PHP and Go write it.
	"json-ascii": {open: `"`, close: `"`, escape: backslashed(`"`, isNotASCII)},
	"json-slash": {open: `"`, close: `"`, escape: backslashed(`"/`, isNotASCII)},
	"json-html":  {open: `"`, close: `"`, escape: backslashed(`"`, func(r rune) bool { return strings.ContainsRune("<>&", r) })},
}

func readJSON(d *document) bool {
	in := json.NewDecoder(strings.NewReader(d.text))
	in.UseNumber()
	return json.Valid([]byte(d.text)) && d.jsonValue(in, &scope{}, "", 0)
}

func (d *document) jsonValue(in *json.Decoder, s *scope, key string, depth int) bool {
	start := skip(d.text, int(in.InputOffset()), " \t\r\n:,")
	token, err := in.Token()
	switch t := token.(type) {
	case string:
		exact := !strings.ContainsRune(t, utf8.RuneError) // the result of half a surrogate pair
		d.add(s, key, setting{start, int(in.InputOffset()), t, exact}, "json", "json-ascii", "json-slash", "json-html")
	case json.Number, bool:
		s.set(key, setting{value: fmt.Sprint(t), exact: true})
	case json.Delim:
		s = s.child(key)
		for i := 0; in.More(); i++ {
			if key = strconv.Itoa(i); t == '{' {
				token, err = in.Token()
				key, _ = token.(string)
			}
			if err != nil || depth == maxDepth || !d.jsonValue(in, s, key, depth+1) {
				return false
			}
		}
		_, err = in.Token()
	}
	return err == nil
}
