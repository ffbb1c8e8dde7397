package codec

import (
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

var tomlStyles = map[string]style{
	"toml-double": {open: `"`, close: `"`, escape: backslashed(`"`, nil)},
	"toml-single": {open: "'", close: "'", holds: without("'"), otherwise: "toml-double"},
}

func readTOML(d *document) bool {
	var p unstable.Parser
	p.Reset([]byte(d.text))
	table := &scope{}
	for p.NextExpression() {
		if n := p.Expression(); n.Kind == unstable.KeyValue {
			d.tomlValue(table, "", n)
		} else {
			table = &scope{name: tomlKey(n)}
		}
	}
	return p.Error() == nil
}

func tomlKey(n *unstable.Node) (name string) {
	for parts := n.Key(); parts.Next(); {
		name = joinName(name, string(parts.Node().Data))
	}
	return name
}

func (d *document) tomlValue(s *scope, key string, n *unstable.Node) {
	switch n.Kind {
	case unstable.KeyValue:
		d.tomlValue(s, tomlKey(n), n.Value())
	case unstable.String:
		start, end := int(n.Raw.Offset), int(n.Raw.Offset+n.Raw.Length)
		exact := !strings.Contains(d.text[start:end], "\r") // a reader may normalize line breaks
		d.add(s, key, setting{start, end, string(n.Data), exact}, "toml-"+quoteName(d.text[start]))
	case unstable.Array, unstable.InlineTable:
		s = s.child(key)
		for i, items := 0, n.Children(); items.Next(); i++ {
			d.tomlValue(s, strconv.Itoa(i), items.Node())
		}
	default:
		s.set(key, setting{value: string(n.Data), exact: true})
	}
}
