// Command awsclient performs the Secrets Manager actions on standard input with AWS's SDK, and
// prints each response. The action Cached reads through AWS's caching client.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"reflect"
	"strings"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/secretsmanager"
	"github.com/aws/aws-secretsmanager-caching-go/v2/secretcache"
	"github.com/aws/smithy-go"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	settings, err := config.LoadDefaultConfig(context.Background())
	check(err)
	client := secretsmanager.NewFromConfig(settings)
	cache, err := secretcache.New(func(c *secretcache.Cache) {
		c.Client, c.CacheItemTTL = client, 2 // nanoseconds, so that each read asks for the current version ID
	})
	check(err)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var out any
		if action, input, _ := strings.Cut(lines.Text(), " "); action == "Cached" {
			name, stage, _ := strings.Cut(input, " ")
			out, err = cache.GetSecretStringWithStage(name, stage)
		} else {
			out, err = call(reflect.ValueOf(client).MethodByName(action), input)
		}
		if rejected, ok := errors.AsType[smithy.APIError](err); ok {
			out, err = map[string]string{"Error": rejected.ErrorCode()}, nil
		}
		check(err)
		check(json.NewEncoder(os.Stdout).Encode(out))
	}
}

func call(method reflect.Value, input string) (any, error) {
	in := reflect.New(method.Type().In(1).Elem())
	check(json.Unmarshal([]byte(input), in.Interface()))
	results := method.Call([]reflect.Value{reflect.ValueOf(context.Background()), in})
	err, _ := results[1].Interface().(error)
	return results[0].Interface(), err
}
