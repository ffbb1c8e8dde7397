//go:build linux

package adopt

import (
	"context"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/codec"
)

func rendered(ctx context.Context, name, template, value string) (string, error) {
	h, f := &Host{Service: "web/shop", Environment: "prod"}, &file{Path: "/srv/" + name}
	secrets := map[location]*secret{}
	for _, path := range []string{"web/shop/prod/key", "web/shop/prod/pem", "web/blog/prod/other"} {
		at := location{"secret", path}
		secrets[at] = &secret{location: at, field: "token", value: value, whole: at.name() == "pem"}
	}
	if err := h.compile(ctx, f, []byte(template), secrets); err != nil {
		return "", err
	}
	data, _, err := f.render(secrets)
	return string(data), err
}

func TestTemplates(t *testing.T) {
	for _, c := range []struct{ name, template, value, want, problem string }{
		{".env", "A=@@key@@\nB=@@key:ABCD2345@@\n", "x1", "A=x1\nB=x1\n", ""},
		{".env", "\ufeffA='@@key@@'\r\n", "x $y", "\ufeffA='x $y'\r\n", ""},
		{".env", "A=@@secret/web/blog/prod/other@@", "x1", "A=x1", ""},
		{"a.json", `{"a": @@key@@, "b": "@@key@@", "c": "amqp://u:@@key@@@mq/"}`, `x"`, `{"a": "x\"", "b": "x\"", "c": "amqp://u:x%22@mq/"}`, ""},
		{"wp-config.php", "<?php\ndefine('K', @@key@@);\n", "x'", "<?php\ndefine('K', 'x\\'');\n", ""},
		{"a.xml", "<c><k>@@key@@</k></c>", "x<", "<c><k>x&lt;</k></c>", ""},
		{"a.key", "@@pem@@\n", "x\ny", "x\ny", ""},
		{"a.conf", "A=@@key@@\n", "$(id)", "", "cannot hold"},
		{".env", "A=@@pem@@\n", "x1", "", "whole file"},
		{".env", "A=@@key@@\nB=@@Key@@\n", "x1", "", "line 2 names no"},
		{".env", "A=@@other@@\n", "x1", "", "full path"},
		{".env", "A=@@key@@\nB=@@key@\n", "x1", "", "damaged"},
		{".env", "A=@@key@@\n# @@key@@\n", "x1", "", "outside comments"},
		{".env", "A=\"Bearer @@key@@\"\n", "x1", "", "whole value"},
		{".env", "A=@@key@@\nSTRIPE_KEY=sk_live_" + "4f9a1c7e2b8d" + "6035a9e1c4b7\n", "x1", "", "plaintext credential"},
		{".env", "", "x1", "", "no placeholder"},
		{".env", strings.Repeat("A=@@key@@\n", maxPlaceholders+1), "x1", "", "more than"},
	} {
		got, err := rendered(t.Context(), c.name, c.template, c.value)
		if got != c.want || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%.80q gives %q, %v", c.template, got, err)
		}
	}
}

func FuzzTemplates(f *testing.F) {
	f.Add(".env", "A=@@key@@\n")
	f.Add("a.yaml", "a: [@@key@@, '@@key@@']\n")
	f.Fuzz(func(t *testing.T, name, template string) {
		text, err := rendered(t.Context(), name, template, "x y")
		if err != nil || text == "x y" {
			return
		}
		if _, err := codec.Decode("/srv/"+name, []byte(text)); err != nil || strings.Contains(text, "@@key") {
			t.Errorf("got %q, %v", text, err)
		}
	})
}
