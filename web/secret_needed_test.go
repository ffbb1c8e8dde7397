package web_test

import "testing"

// The console asked once, and then broke the service.
func TestConsoleDoesNotBreakATarget(t *testing.T) {
	t.Parallel()
	const at, effect = "?path=secret/web/shared/dev/x", "web/orders (dev) would no longer start"
	w := newWorld(t, 1)
	v := w.withService()
	w.write("secret/data/web/shared/dev/x", fields{"data": fields{"v": w.password, "other": "1"}})
	w.write("sys/variables/web/orders/dev", fields{"grant": true, "set": []fields{{"name": "C", "reference": true, "value": "${secret/web/shared/dev/x#v}"}}})
	v.get("secrets/delete" + at).submit("Delete").shows(effect)
	v.get("secrets/edit"+at).submit("Save", "Remove v", "v").shows(effect).submit("Save", "Remove v", "v").shows(effect)
}
