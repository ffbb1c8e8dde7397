package awsapi_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func TestOtherAPIsDoNotChangeReferences(t *testing.T) {
	t.Parallel()
	const config, draft = "web/orders/dev/config", "00000000-0000-4000-8000-000000000001"
	s := newStage(t).session(everything)
	s.JSON(engine.Write, "sys/services/web/orders", `{}`)
	s.JSON(engine.Write, "sys/variables/web/orders/dev", `{"set": [{"name": "A", "value": "1"}, {"name": "URL", "reference": true, "value": "canary${A}"}]}`)
	s.fails("have references", "GetSecretValue", `{"SecretId": %q}`, config)
	const put, frozen = `{"SecretId": %q, "SecretString": %q}`, `{"A":"1","URL":"x"}`
	s.fails("URL is a reference", "PutSecretValue", put, config, frozen)
	s.fails("URL refers to A", "UpdateSecret", put, config, "text")
	current := s.call("PutSecretValue", put, config, `{"A":"2"}`).VersionID
	s.fails("have references", "GetSecretValue", `{"SecretId": %q, "VersionStage": "AWSPREVIOUS"}`, config)
	s.call("PutSecretValue", `{"SecretId": %q, "SecretString": %q, "ClientRequestToken": %q, "VersionStages": ["AWSPENDING"]}`, config, frozen, draft)
	s.fails("URL is a reference", "UpdateSecretVersionStage", `{"SecretId": %q, "VersionStage": "AWSCURRENT", "MoveToVersionId": %q, "RemoveFromVersionId": %q}`, config, draft, current)

	token := s.holder(everything, new(conclavev1.CreateTokenRequest)).Bearer
	for _, step := range []struct{ method, body, want string }{
		{http.MethodPut, `{"data":` + frozen + `}`, "URL is a reference"},
		{http.MethodPut, `{"data":{"A":"3"}}`, `"version":3`},
		{http.MethodPut, `{"data":{"A":"4","URL":"canary3"}}`, `"version":4`},
		{http.MethodGet, "", `"data":{"A":"4","URL":"canary4"}`},
		{http.MethodGet, "", `"warnings":null`},
	} {
		r := httptest.NewRequest(step.method, "/v1/secret/data/"+config, strings.NewReader(step.body))
		r.Header.Set("X-Vault-Token", token)
		response, _ := s.RoundTrip(r)
		body, _ := io.ReadAll(response.Body)
		if response.Body.Close(); !strings.Contains(string(body), step.want) {
			t.Errorf("%s: got %s, want %s", step.method, body, step.want)
		}
	}
}
