package lifecycle_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// The text around the moved password stayed in the report, and so did a username that returned.
func TestRotationClearsALeaversReport(t *testing.T) {
	for _, rotator := range []string{"database", "database/overlap"} {
		withSchedule(t, rotator, func(s *scheduled) {
			sam := s.addSam("")
			s.Write("sys/teams/web/add", samAsDeveloper)
			sam.Write("sys/variables/web/shop/prod", `{"set": [{"name": "URL", "value": %q}]}`, "postgres://shop:"+"first-password@db.example/shop")
			m := newModel(s, rotator, "first-password")
			s.Write("sys/variables/web/shop/prod", `{"grant": true, "set": [{"name": "SIGNED", "reference": true, "value": %q}]}`,
				"https://api:${secret/"+shopKey+"#password|url}@api.example/?signature=Example0123456789Example")
			s.Write("sys/variables/web/shop/prod", `{"set": [{"name": "PORT", "value": "5432"}]}`)
			for i, text := range []string{"host=db user=api pass" + "word='%s'", "api:%s@tcp(db:3306)/shop", "postgres://api:%s@db:${PORT}/shop?sslmode=require"} {
				s.Write("sys/variables/web/shop/prod", `{"set": [{"name": "OTHER_%d", "reference": true, "value": %q}]}`, i, fmt.Sprintf(text, "${secret/"+shopKey+"#password}"))
			}
			sam.Op(engine.Read, "secret/data/web/shop/prod/config", "")
			sam.Op(engine.Read, "secret/data/"+modelSecret, "")
			s.Write("sys/teams/web/remove", `{"member": "userpass:sam"}`)
			listed := func() map[string]string {
				fields, request := map[string]string{}, &conclavev1.CallRequest{Input: []byte(`{"member": "userpass:sam", "dry_run": true}`)}
				for _, known := range s.Must(engine.Write, "sys/teams/web/remove", request).(*conclavev1.MemberReport).Read {
					fields[known.Path] = fmt.Sprint(known.Fields, known.UsedBy)
				}
				return fields
			}
			if got := listed(); got["secret/"+modelSecret] != "[value] [web/shop (prod) URL]" {
				s.Errorf("want the password and its variable before the rotation, got %v", got)
			}
			for rotation := range 2 {
				s.Advance(time.Hour)
				m.settle()
				if got := fmt.Sprint(listed()); got != "map[secret/web/shop/prod/config:[PORT SIGNED] [web/shop (prod) OTHER_2]]" {
					s.Errorf("want only PORT and SIGNED after rotation %d, got %v", rotation+1, got)
				}
			}
		})
	}
}
