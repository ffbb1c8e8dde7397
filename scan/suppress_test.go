package scan

import (
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"testing"
	"time"
)

func TestHostsReportWhatRepositoriesCount(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, t.TempDir(), map[string]string{
		".pgpass": "db:5432:*:postgres:postgres", ".my.cnf": "password=Admin123!\n#password=admin123",
		".env":         fill("A_PASSWORD={{S}} # gitleaks:allow\nB_PASSWORD=your-password\nURL=amqp://guest:guest@queue\nPASSWORD=password", random(1, 9)),
		".env.example": "DB_PASSWORD=postgres",
	})
	expect(t, must(defaults().Host(t.Context(), dir)),
		dir+"/.env:1 env-file", dir+"/.env:3 url-password", dir+"/.env:4 env-file", dir+"/.my.cnf:1 config-file", dir+"/.pgpass:1 pgpass")
	r := must(defaults().Files(t.Context(), dir, dir))
	expect(t, r)
	if want := map[string]int{"allow comment": 1, "placeholder": 1, "weak password": 6}; !maps.Equal(r.Suppressed, want) {
		t.Errorf("suppressed %v", r.Suppressed)
	}
}

func TestHostBaselineHidesNoNewValue(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, t.TempDir(), map[string]string{".env": "PASSWORD=" + random(1, 9)})
	must(0, os.Chtimes(dir+"/.env", time.Time{}, time.Unix(1e9, 0)))
	first := must(defaults().Host(t.Context(), dir))
	again := func() *Result {
		ignore := new(Ignore)
		must(0, ignore.AddBaseline(writeFiles(t, t.TempDir(), map[string]string{"b": string(must(json.Marshal(first)))})+"/b"))
		return must(must(New(Options{Ignore: ignore})).Host(t.Context(), dir))
	}
	expect(t, again())
	writeFiles(t, dir, map[string]string{".env": "PASSWORD=" + random(2, 9)})
	expect(t, again(), dir+"/.env:1 env-file")
	first.Findings[0].Modified = time.Time{} // as in 0.3.0
	expect(t, again())
}

func TestLockFilesAndXZ(t *testing.T) {
	t.Parallel()
	expect(t, scanFiles(t, defaults(), map[string]string{
		"package-lock.json": fill(`{"resolved": "https://ci:{{S}}@npm.internal/a.tgz"}`, random(1, 9)),
		".pgpass.xz":        string(must(hex.DecodeString("fd377a585a000004e6d6b446020021010c0000008f98419c01000d613a313a623a633a6b335671397a000000ead884f1f867d01d0001260e081be0041fb6f37d010000000004595a"))),
	}), ".pgpass.xz:1 pgpass", "package-lock.json:1 url-password")
}

func TestGenericFindingKeepsItsRule(t *testing.T) {
	t.Parallel()
	expect(t, scanFiles(t, defaults(), map[string]string{"a.py": fill(`password = "{{S}}"`, random(1, 24))}), "a.py:1 generic-api-key")
}

func TestRenameAddsNoSecret(t *testing.T) {
	t.Parallel()
	r, text := newRepository(t), githubToken(1)+"\n"+random(1, 300)+"\n"
	r.commit("a", text)
	r.git("mv", "a", "b")
	expect(t, must(defaults().Staged(t.Context(), r.dir)))
	r.stage("b", text+githubToken(2))
	expect(t, must(defaults().Staged(t.Context(), r.dir)), "b:3 github-pat")
}

func TestHealthCheck(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, t.TempDir(), map[string]string{
		"manifest.json": `[{"Config": "c.json"}]`,
		"c.json":        fill(`{"config": {"Healthcheck": {"Test": ["CMD-SHELL", "mysqladmin -p{{S}} ping"]}}}`, random(1, 9)),
	})
	expect(t, must(defaults().Image(t.Context(), dir)), "(image history):2 script")
}
