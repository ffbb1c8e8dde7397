//go:build accept && linux

package teamyear

import (
	"io/fs"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
)

func TestPackNamesWhoGaveARoleToWhom(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		y := newYear(t, rand.New(rand.NewPCG(1, 0)), map[string]int{})
		began := y.now()
		join := func(name string) string {
			return y.Write("sys/teams/web/add", `{"member": "staff:%s", "role": "viewer", "environments": "dev"}`, name)["entity_id"].(string)
		}
		sam, mia := join("sam"), join("mia")
		y.Policy("creator", `path "auth/token/create*" { capabilities = ["update", "sudo"] }`)
		creator, _ := y.By("").Login("staff", `{"name": "ada", "policies": ["creator"]}`)
		in := &conclavev1.CreateTokenRequest{Policies: []string{"team.web.prod.admin"}, DisplayName: "ben"}
		named := y.By(creator).Must(engine.Write, "auth/token/create-orphan", in).(*conclavev1.LoginResponse)
		y.By(named.Token).Write("sys/teams/web/add", `{"member": "staff:mia", "role": "developer", "environments": "prod"}`)

		y.Write("identity/group/name/team.web.prod.admin", `{"member_entity_ids": [%q]}`, sam)
		y.Write("identity/group/name/oncall", `{"member_entity_ids": [%q]}`, mia)
		y.Write("identity/group/name/oncall", `{"policies": ["team.web.prod.admin"]}`)
		y.Op(engine.Delete, "identity/group/name/oncall", "")
		y.Write("sys/access/offboard", `{"person": "staff:sam"}`)
		y.Write("identity/entity/id/"+sam, `{"disabled": false}`)

		pack := packOf(y.Stage, "gdpr", began.Add(-time.Second))
		for table, rows := range map[string][]string{
			"members": {
				`staff:mia,"token ben \(` + named.Accessor[:8] + `\), created by entity:\w+ \(staff:ada\)",added team.web.prod.developer`,
				`staff:sam,root,added team.web.prod.admin\s`, `staff:lead,root,removed team.web.prod.admin\s`,
				`staff:mia,root,added team.web.prod.admin through the group oncall`, `staff:mia,root,removed team.web.prod.admin through the group oncall`,
				`staff:sam,root,enabled again`,
			},
			"access": {`members added: ` + mia + ` \(staff:mia\)`},
		} {
			text, err := fs.ReadFile(pack, "items/changes/"+table+".csv")
			y.ok(err)
			for _, row := range rows {
				if !regexp.MustCompile(row).Match(text) {
					t.Errorf("%s.csv lacks %s:\n%s", table, row, text)
				}
			}
		}
	})
}
