package client

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// App manages the rollout, the adopted servers and the caches of an app.
type App struct {
	cluster *Client
	path    string
}

// App returns the app OWNER/NAME/ENVIRONMENT. It sends no request.
func (c *Client) App(id string) *App { return &App{c, "sys/apps/" + id} }

// Servers returns the app's servers, caches and cache settings. With the API path of a secret, it
// returns the servers of all apps that use the secret.
func (a *App) Servers(ctx context.Context, secret string) (*conclavev1.AppServers, error) {
	return exchange(ctx, a.cluster, "read", a.path+"/servers", &conclavev1.AppServersRequest{Secret: secret}, new(conclavev1.AppServers))
}

// SetCache changes the settings that are present, and returns all of them.
func (a *App) SetCache(ctx context.Context, in *conclavev1.AppCacheSettings) (*conclavev1.AppCacheSettings, error) {
	return exchange(ctx, a.cluster, "write", a.path+"/cache", in, new(conclavev1.AppCacheSettings))
}

// ReportServer writes the record of the caller, which has the app's identity "adopted".
func (a *App) ReportServer(ctx context.Context, in *conclavev1.ReportServerRequest) error {
	_, err := exchange(ctx, a.cluster, "write", a.path+"/servers", in, new(conclavev1.Nothing))
	return err
}

// CheckIn announces the contents of one of the caller's caches, and returns how long it is valid.
func (a *App) CheckIn(ctx context.Context, cache string, in *conclavev1.CheckInRequest) (*conclavev1.CheckInResponse, error) {
	return exchange(context.WithValue(ctx, backgroundKey{}, true), a.cluster, "write", a.path+"/caches/"+cache, in, new(conclavev1.CheckInResponse))
}

// TakeTurn requests or renews an adopted server's turn to restart. It does not wait. A turn expires
// after two minutes.
func (a *App) TakeTurn(ctx context.Context) (*conclavev1.Turn, error) {
	return exchange(ctx, a.cluster, "write", a.path+"/turn", new(conclavev1.TurnRequest), new(conclavev1.Turn))
}

// TurnResult is the result of a restart.
type TurnResult string

// The results of a restart. Only TurnFailed makes the other servers wait.
const (
	TurnOK             TurnResult = "ok"
	TurnFailed         TurnResult = "failed"
	TurnAlreadyFailing TurnResult = "already-failing"
)

// EndTurn records the result of a restart. The detail must not contain the output of a program.
func (a *App) EndTurn(ctx context.Context, result TurnResult, detail string) error {
	_, err := exchange(ctx, a.cluster, "write", a.path+"/turn", &conclavev1.TurnRequest{Result: string(result), Detail: detail}, new(conclavev1.Turn))
	return err
}
