//go:build linux

package web_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/transport/grpcapi"
	"github.com/conclave-secrets/conclave/web"
)

type direct struct{ http.Handler }

func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	received := r.Clone(r.Context())
	received.Host, received.RemoteAddr, received.Body = r.URL.Host, "127.0.0.1:1", cmp.Or[io.ReadCloser](r.Body, http.NoBody)
	d.ServeHTTP(recorder, received)
	response := recorder.Result()
	response.Request = r
	return response, nil
}

// visitStage signs in to the console of a core without a network.
func visitStage(t *testing.T, s *coretest.Stage) *visitor {
	api := &grpcapi.Server{Core: s.Core, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	return newVisitor(t, "http://localhost/ui/", direct{web.ForNode(api.ConsoleConn, s.Core, []string{"localhost"})}).withToken(s.Init.RootToken)
}

func TestNewEngineGetsListsAndForms(t *testing.T) {
	t.Parallel()
	var issued atomic.Int32
	password := rand.Text()
	widgets := engine.Collection[*conclavev1.PKIRole]{Pattern: "widgets/{name}", Kind: "widget"}
	issue := engine.Handle(engine.Read, "widgets/{name}/password", "issue a password", func(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Password, error) {
		issued.Add(1)
		return &conclavev1.Password{Password: password}, nil
	})
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{{
		Type: "widget", Summary: "makes widgets", Routes: engine.Settings(impact.Neutral, append(widgets.Routes().All(), issue)),
		Records: engine.Declare(engine.RestoreNever, "widgets/*"), Credentials: engine.NoCredentials("it is a test"),
	}}}).Unseal()
	v := visitStage(t, s)
	v.get("mounts").follow("Enable an engine").submit("Write", "at_path", "shop", "in_type", "widget").shows("succeeded")
	form := v.get("mounts").follow("shop/").shows("Makes widgets").follow("shop/widgets").shows("The list is empty").follow("Create")
	form.submit("Write", "at_name", "blue", "in_key_bits", "many").shows("key_bits requires")
	form.submit("Write", "at_name", "blue", "in_ttl", "1h", "in_allowed_domains", "a\r\nb", "in_no_store", "true", "in_key_type", "ec")

	widget := v.get("mounts/list?path=shop/widgets").follow("blue").shows("ttl3600")
	edit := widget.follow("Write")
	s.JSON(engine.Write, "shop/widgets/blue", `{"ttl": 60}`)
	edit.submit("Write", "in_key_bits", "384").shows("has changed since you read it (ttl)").follow("Edit its settings").submit("Write", "in_key_bits", "384")
	stored := s.JSON(engine.Read, "shop/widgets/blue", "")
	if got := fmt.Sprintln(stored["ttl"], stored["allowed_domains"], stored["no_store"], stored["key_type"], stored["key_bits"]); got != "60 [a b] true ec 384\n" {
		t.Errorf("the widget has %s", got)
	}

	v.get("mounts/object?path=shop/widgets/blue/password").hides(password)
	if widget.follow("Read").hides(password).submit("Read").shows(password); issued.Load() != 1 {
		t.Errorf("%d passwords were issued for one click", issued.Load())
	}
	widget.follow("Delete").submit("Delete").follow("shop/widgets").shows("The list is empty")
}

func TestIdleSessionExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := visitStage(t, coretest.New(t, coretest.Options{}).Unseal())
		for range 2 {
			time.Sleep(14 * time.Minute)
			v.get("mounts").shows("secret/")
		}
		time.Sleep(14 * time.Minute)
		v.header.Set("Console-Fetch", "poll")
		v.get("mounts").shows("secret/")
		time.Sleep(2 * time.Minute)
		clear(v.header)
		v.get("mounts").shows("Your session has expired")
	})
}

func TestSigningOutDoesNotRenewTheSession(t *testing.T) {
	t.Parallel()
	v := visitStage(t, coretest.New(t, coretest.Options{}).Unseal())
	redirect := v.send(http.MethodPost, "sign-out", nil).shows("Signed out").Request.Response
	for _, cookie := range redirect.Cookies() {
		if cookie.Name == "conclave-session" && cookie.Value != "" {
			t.Error("the response has a valid session cookie")
		}
	}
}
