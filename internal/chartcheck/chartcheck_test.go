package chartcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/upgrade"
)

// cluster has a pod for each letter: r is ready, u is unready, t is terminating, and - is missing.
func cluster(pods, id string) Getter {
	var items []string
	for i, state := range pods {
		if state != '-' {
			items = append(items, fmt.Sprintf(`{"metadata": {"name": "c-%d", "deletionTimestamp": %q, "ownerReferences": [{"uid": "1"}]},
				"status": {"podIP": "127.0.0.1%[1]d", "conditions": [{"type": "Ready", "status": %[3]q}]}}`, i, map[rune]string{'t': "now"}[state], map[bool]string{true: "False", false: "True"}[state == 'u']))
		}
	}
	objects := map[string]string{
		"statefulsets": fmt.Sprintf(`{"items": [{"metadata": {"name": "c", "uid": "1"}, "spec": {"replicas": %d,
			"selector": {"matchLabels": {"app.kubernetes.io/name": "conclave", "app.kubernetes.io/instance": "prod"}},
			"template": {"metadata": {"annotations": {"checksum/pod": "current"}}, "spec": {"volumes": [{"name": "seal", "secret": {"secretName": "lost"}}]}},
			"volumeClaimTemplates": [{"spec": {"resources": {"requests": {"storage": "1536Mi"}}}}]}}]}`, len(pods)),
		"controllerrevisions": `{"items": [{"data": {"spec": {"template": {"metadata": {"annotations": {"checksum/pod": "earlier"}}}}}}]}`,
		"configmaps":          `{"data": {"cluster-id": "` + id + `"}}`,
		"pods":                `{"items": [` + strings.Join(items, ",") + `]}`,
	}
	return func(_ context.Context, r kubeapi.Ref, out any) error {
		return json.Unmarshal([]byte(objects[r.Resource]), out)
	}
}

func TestCheck(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ pods, id, change, want string }{
		{"rrr", "id", `"checksum": "new"`, ""},
		{"urr", "id", `"checksum": "new"`, "c-0 is not ready"},
		{"rtr", "id", `"checksum": "new"`, "c-1 is not ready"},
		{"rr-", "id", `"checksum": "new"`, "c-2 is not ready"},
		{"uuu", "id", `"checksum": "new"`, "c-0 is not ready"},
		{"urr", "", `"checksum": "new"`, "c-0 is not ready"},
		{"uuu", "", `"checksum": "new"`, ""},
		{"u", "id", `"checksum": "new", "replicas": 1`, ""},
		{"rrr", "id", `"checksum": "new", "seal_secret": "typo"`, "keep seal.keySecret=lost"},
		{"rrr", "id", `"checksum": "new", "seal_secret": "present"`, ""},
		{"rrr", "id", `"checksum": "new", "seal_secret": "lost"`, ""},
		{"rrr", "id", `"checksum": "earlier", "seal_secret": "typo"`, ""},
		{"", "id", `"checksum": "new"`, ""},
		{"uuu", "id", `"checksum": "earlier"`, ""},
		{"urr", "id", `"replicas": 5`, ""},
		{"rrruu", "id", `"replicas": 3`, ""},
		{"rurrr", "id", `"replicas": 3`, "c-1 is not ready"},
		{"rrrrr", "id", `"replicas": 1`, "from 5 to 1"},
		{"rrrrr", "id", `"checksum": "new"`, "separate upgrade"},
		{"rrr", "id", `"storage_size": "1610612736000m"`, ""},
		{"rrr", "id", `"storage_size": "1536M"`, "keep 1536Mi"},
		{"rrr", "id", `"storage_size": "large"`, "keep 1536Mi"},
		{"uuu", "", `"storage_class": "fast"`, "storage.className"},
		{"rrr", "id", `"name": "d"`, "set fullnameOverride to c"},
	} {
		u := Upgrade{Release: "prod", Name: "c", Replicas: 3, Checksum: "current", StorageSize: "1.5Gi"}
		if err := json.Unmarshal([]byte("{"+c.change+"}"), &u); err != nil {
			t.Fatal(err)
		}
		u.HasSealKey = u.SealSecret == "present"
		now, err := u.Find(t.Context(), cluster(c.pods, c.id), "vault")
		if err != nil {
			t.Fatal(err)
		}
		if err := u.Check(now); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestAnOperatorAcceptsTheUpgradeSteps(t *testing.T) {
	t.Parallel()
	const accept = "--set acceptUpgradeSteps=" + upgrade.Release
	for _, c := range []struct{ pods, versions, checksum, accepted, want string }{
		{"rrr", "0.7.0 0.7.0 0.7.0", "new", "", accept},
		{"rrr", "0.7.0 0.7.0 0.7.0", "new", "0.7.0", accept},
		{"rrr", "0.7.0 0.7.0 0.7.0", "earlier", "", accept},
		{"rrr", "0.7.0 0.7.0 0.7.0", "new", upgrade.Release, ""},
		{"rrr", "0.7.0-dev 0.8.0 0.8.0", "new", "", "c-0 runs version 0.7.0-dev"},
		{"rrr", "0.7.0 0.6.0 0.7.0", "new", upgrade.Release, "c-1 runs a version before 0.7.0"},
		{"rrr", "0.8.0 0.8.0-dev 0.8.1", "new", "", ""},
		{"rrr", "0.8.0 silent 0.8.0", "new", "", "c-1 may run an earlier release"},
		{"rrr", "0.8.0 silent 0.8.0", "new", upgrade.Release, ""},
		{"rur", "0.8.0 silent 0.8.0", "earlier", "", ""},
		{"rrr", "silent silent silent", "current", "", ""},
	} {
		u := Upgrade{Name: "c", Checksum: c.checksum, AcceptedSteps: c.accepted}
		now, err := u.Find(t.Context(), cluster(c.pods, "id"), "vault")
		if err != nil {
			t.Fatal(err)
		}
		err = u.CheckVersions(now, func(address, _ string) (string, error) {
			for i, version := range strings.Fields(c.versions) {
				if address == fmt.Sprintf("127.0.0.1%d:8210", i) && version != "silent" {
					return version, nil
				}
			}
			return "", errors.New("no response")
		})
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestFirstSyncFindsNothing(t *testing.T) {
	t.Parallel()
	u := Upgrade{Release: "staging", Name: "d"}
	if now, err := u.Find(t.Context(), cluster("rrr", "id"), "vault"); now != nil || err != nil {
		t.Errorf("%+v, %v", now, err)
	}
}

func TestDeniedRequestFailsTheCheck(t *testing.T) {
	t.Parallel()
	for _, denied := range []string{"statefulsets", "controllerrevisions", "configmaps", "pods"} {
		_, err := (&Upgrade{Name: "c"}).Find(t.Context(), func(ctx context.Context, r kubeapi.Ref, out any) error {
			if r.Resource == denied {
				return &kubeapi.Error{Code: http.StatusForbidden}
			}
			return cluster("rrr", "id")(ctx, r, out)
		}, "vault")
		if err == nil {
			t.Errorf("the check passed without the %s", denied)
		}
	}
}
