// App is a service as its author would write it with the SDK. It prints the motto that it reads,
// and each new one. With APP_ROLE_ID it logs in by AppRole, with each secret id that it gets as a
// line.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/conclave-secrets/conclave/client"
)

func main() {
	config, err := client.FromEnvironment()
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.New(config)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if role := os.Getenv("APP_ROLE_ID"); role != "" {
		lines := bufio.NewScanner(os.Stdin)
		next := func() bool {
			if !lines.Scan() {
				return false
			}
			if err := login(ctx, c, role, lines.Text()); err != nil {
				log.Fatal(err)
			}
			fmt.Println("logged in")
			return true
		}
		next()
		go func() {
			for next() {
			}
		}()
	}
	log.Fatal(serve(ctx, c.KV("secret"), func(line string) { fmt.Println(line) }))
}

func login(ctx context.Context, c *client.Client, role, secretID string) error {
	return c.Login(ctx, "auth/approle/login", map[string]string{"role_id": role, "secret_id": secretID})
}

func serve(ctx context.Context, kv *client.KV, say func(string)) error {
	secret, err := kv.Get(ctx, "app/settings")
	if err != nil {
		return err
	}
	say("read " + secret.Field("motto"))
	for event, err := range kv.Watch(ctx, "app/settings", client.WatchOptions{Existing: true, Values: true}) {
		if err != nil {
			return err
		}
		if event.Secret != nil {
			say("watched " + event.Secret.Field("motto"))
		}
	}
	return nil
}
