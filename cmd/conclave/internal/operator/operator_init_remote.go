package operator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/socket"
)

// relayGreeting precedes the relayed bytes. It fails to match if a terminal or a login script
// alters the stream.
const relayGreeting = "conclave setup relay 1\n"

// operatorSetupRelay is the far end of "operator init --exec".
func operatorSetupRelay() *cobra.Command {
	var dir string
	c := &cobra.Command{
		Use: "setup-relay", Short: "Connect standard input and output to the local node's setup socket", Args: cli.Positional(), Hidden: true,
		RunE: func(c *cobra.Command, _ []string) error {
			file, err := awaitSetupSocket(c, dir)
			if err != nil {
				return err
			}
			node, err := socket.Dial(c.Context(), file)
			if err != nil {
				return err
			}
			go func() {
				_, _ = io.Copy(node, c.InOrStdin())
				_ = node.Close()
			}()
			_, err = io.Copy(c.OutOrStdout(), io.MultiReader(strings.NewReader(relayGreeting), node))
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			return err
		},
	}
	dataDir(c, &dir)
	return c
}

func (i *initialisation) dial(c *cobra.Command) (conn *grpc.ClientConn, stop func(), err error) {
	if i.exec != "" {
		return dialRemoteSetup(c, i.exec, i.dataDir)
	}
	conn, err = dialSetup(c, i.dataDir)
	return conn, func() {}, err
}

// dialRemoteSetup reaches the setup socket of a node in a container or on another machine. The
// operator's key and the key shares are never stored there.
func dialRemoteSetup(c *cobra.Command, command, dir string) (conn *grpc.ClientConn, stop func(), err error) {
	words := strings.Fields(command)
	if len(words) == 0 || strings.ContainsAny(command, `"'\`) {
		return nil, nil, cli.Usagef("--exec takes a command whose words are separated by spaces, without quotes or backslashes")
	}
	ctx, cancel := context.WithCancel(c.Context())
	relay := exec.CommandContext(ctx, words[0], append(words[1:], "conclave", "operator", "setup-relay", "--data-dir", dir)...)
	relay.Stderr, relay.WaitDelay = c.ErrOrStderr(), time.Second
	in, inErr := relay.StdinPipe()
	out, outErr := relay.StdoutPipe()
	if err = errors.Join(inErr, outErr); err == nil {
		err = relay.Start()
	}
	if err != nil {
		cancel()
		return nil, nil, fmt.Errorf("cannot run the command of --exec: %w", err)
	}
	stop = func() {
		_ = in.Close()
		defer time.AfterFunc(5*time.Second, cancel).Stop()
		_ = relay.Wait()
		cancel()
	}
	greeting := make([]byte, len(relayGreeting))
	if _, err := io.ReadFull(out, greeting); err != nil || string(greeting) != relayGreeting {
		stop()
		return nil, nil, fmt.Errorf("%s did not connect to an uninitialized node; if no cause is shown above, check that the command passes standard input and output through, without a terminal", words[0])
	}
	near, far := net.Pipe()
	go func() { _, _ = io.Copy(in, far) }()
	go func() {
		_, _ = io.Copy(far, out)
		_ = far.Close()
	}()
	conn, err = grpc.NewClient("passthrough:///relay", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return near, nil }))
	if err != nil {
		stop()
	}
	return conn, stop, err
}
