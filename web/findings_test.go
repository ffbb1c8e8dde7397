package web_test

import "testing"

func TestCloseAndReopenALeak(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("sys/findings/sources/repo", fields{"owner": "web"})
	w.write("sys/findings/report/repo", fields{"kind": "host", "findings": []fields{{"class": "password", "place": fields{"path": "a"}}}})
	w.awaitFindings(1)
	v, page := w.asRoot(), "findings/show?id="+pluck(w.read("sys/findings")["findings"], "id")[0]
	v.get(page).shows("Leak open").submit("Close leak", "statement", "revoked at the vendor")
	v.get(page).shows("Stated closed, not verified", "revoked at the vendor").submit("Reopen leak")
	v.get(page).shows("Leak open", "Request acceptance")
}
