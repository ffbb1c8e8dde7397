package govern_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/otp/otptest"
)

func TestOrderStopsALoginThatWaitsForItsPasscode(t *testing.T) {
	t.Parallel()
	const password = `{"password": "violet sofa in the rain"}`
	r := scenario.NewIncident(t, userpass.WeakEngine())
	write := func(path, format string, args ...any) proto.Message {
		return r.Must(engine.Write, path, &conclavev1.CallRequest{Input: fmt.Appendf(nil, format, args...)})
	}
	write("sys/auth/staff", `{"type": "userpass"}`)
	write("auth/staff/users/ann", password)
	entity := write("auth/staff/login/ann", password).(*conclavev1.LoginResponse).EntityId
	method := write("identity/mfa/method/totp", `{"issuer": "Example"}`).(*conclavev1.MFAMethodID).MethodId
	key := write("identity/mfa/method/totp/admin-generate", `{"method_id": %q, "entity_id": %q}`, method, entity).(*conclavev1.TOTPEnrollment)
	write("identity/mfa/login-enforcement/ann", `{"mfa_method_ids": %q, "identity_entity_ids": %q}`, method, entity)
	waiting := write("auth/staff/login/ann", password).(*conclavev1.LoginResponse).MfaRequirement

	r.Activate(scenario.Statement("entity="+entity, order.Disable))
	_, err := r.Do(r.Request(engine.Write, "sys/mfa/validate", &conclavev1.MFAValidateRequest{
		MfaRequestId: waiting.MfaRequestId, MfaPayload: map[string]string{method: otptest.Code(t, key.GetUrl(), r.Node.Clock)},
	}))
	if !fault.Is(err, fault.Denied) || !strings.Contains(err.Error(), "break-glass order") {
		t.Errorf("got %v, want a denial by the order", err)
	}
}
