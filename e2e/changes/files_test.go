//go:build accept && linux

package changes

import (
	"strings"
	"testing"
)

func TestImportAndExportWarnOfMisreadFiles(t *testing.T) {
	t.Parallel()
	lead := startTeam(t).Lead
	file := lead.WriteFile("sops.env", "SEALED=ENC[AES256_GCM,data:AA==,type:str]\n")
	if out, err := lead.Try("env", "import", file, "--yes"); err == nil || strings.Contains(lead.Run("env", "list"), "SEALED") {
		t.Errorf("an import stored ciphertext: %s", out)
	}
	lead.Run("env", "set", "GREETING=it's $HOME")
	if out := lead.Shell("conclave env export -a web/orders out.env 2>&1"); !strings.Contains(out, "Docker Compose may misread or reject GREETING;") {
		t.Errorf("the export prints %s", out)
	}
}
