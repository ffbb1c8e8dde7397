package class

import (
	"encoding/hex"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestGeneratedValuesAreOfTheirClass(t *testing.T) {
	t.Parallel()
	password := func() (string, error) { return "a-new-password", nil }
	ssh, err := Generate(conclavev1.Class_CLASS_SSH_KEY, Value{Data: []byte("-----BEGIN")}, password)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		class   conclavev1.Class
		present Value
	}{
		"text":        {conclavev1.Class_CLASS_PASSWORD, Value{Data: []byte("old")}},
		"object":      {conclavev1.Class_CLASS_PASSWORD, Value{Object: true, Data: []byte(`{"user":"app","password":"old"}`)}},
		"api key":     {conclavev1.Class_CLASS_API_KEY, Value{Object: true, Data: []byte(`{"key":"old"}`)}},
		"token":       {conclavev1.Class_CLASS_TOKEN, Value{Data: []byte("old")}},
		"key in hex":  {conclavev1.Class_CLASS_ENCRYPTION_KEY, Value{Object: true, Data: []byte(`{"key":"` + hex.EncodeToString(make([]byte, 32)) + `"}`)}},
		"key":         {conclavev1.Class_CLASS_ENCRYPTION_KEY, Value{Data: make([]byte, 24)}},
		"ssh key":     {conclavev1.Class_CLASS_SSH_KEY, ssh},
		"ssh key, {}": {conclavev1.Class_CLASS_SSH_KEY, Value{Object: true, Data: []byte(`{"private_key":"old","host":"build"}`)}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Generate(c.class, c.present, password)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := Check(c.class, got); err != nil {
				t.Error(err)
			}
			if got.Object != c.present.Object || string(got.Data) == string(c.present.Data) {
				t.Error("the new value has another form, or is the old one")
			}
			if got.Object && strings.Contains(string(got.Data), "old") {
				t.Errorf("the old value is still there: %s", got.Data)
			}
			for _, kept := range []string{`"user":"app"`, `"host":"build"`} {
				if strings.Contains(string(c.present.Data), kept) && !strings.Contains(string(got.Data), kept) {
					t.Errorf("%s is not kept", kept)
				}
			}
		})
	}
}

func TestNobodyInventsWhatOthersIssue(t *testing.T) {
	t.Parallel()
	for _, c := range []conclavev1.Class{
		conclavev1.Class_CLASS_UNSPECIFIED, conclavev1.Class_CLASS_TLS_CERT, conclavev1.Class_CLASS_DB_CREDENTIAL, conclavev1.Class_CLASS_OAUTH_CLIENT,
	} {
		if _, err := Generate(c, Value{Data: []byte("old")}, nil); err == nil || !strings.Contains(err.Error(), "webhook") {
			t.Errorf("%v: %v", c, err)
		}
	}
}
