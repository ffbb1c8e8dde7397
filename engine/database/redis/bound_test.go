package redis

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine/database/driver"
)

func TestAnswersAreBounded(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		answer string
		fits   bool
	}{
		"values":               {"+OK\r\n:42\r\n$5\r\n$9\r\nx\r\n*2\r\n$-1\r\n$0\r\n\r\n", true},
		"a long error":         {"-ERR " + strings.Repeat("x", 1000) + "\r\n", true},
		"many names":           {"*100000\r\n" + strings.Repeat("$24\r\nv-token-app-xxxxxxxxxxxx\r\n", 100000), true},
		"a text without end":   {"$9000000000\r\n", false},
		"a list without end":   {"*9000000000\r\n", false},
		"a long list":          {"*1000000\r\n", false},
		"a hidden length":      {"$" + strings.Repeat("0", 30) + "9000000000\r\n", false},
		"a number of its own":  {"$99999999999999999999\r\n", false},
		"a line without end":   {"+" + strings.Repeat("x", maxAnswer), false},
		"lists in lists":       {strings.Repeat("*1\r\n", 1<<20), false},
		"a list of version 3":  {"%9000000000\r\n", false},
		"an error of the same": {"!9000000000\r\n", false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			for _, size := range []int{1, 7, 1 << 20} { // packets break an answer anywhere
				b := &bounded{room: maxAnswer}
				fits := true
				for rest := tt.answer; fits && rest != ""; {
					n := min(size, len(rest))
					fits = b.fits([]byte(rest[:n]))
					rest = rest[n:]
				}
				if fits != tt.fits {
					t.Errorf("in packets of %d bytes: %v", size, fits)
				}
			}
		})
	}
}

// The client made room for whatever length a server announced, and the node ended.
func TestHugeAnswer(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	t.Cleanup(func() {
		_ = l.Close()
		<-ended
	})
	go func() {
		defer close(ended)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serveHuge(c)
		}
	}()
	at := l.Addr().(*net.TCPAddr)
	_, err = open(t.Context(), &driver.Settings{
		Fields: map[string]string{"host": at.IP.String(), "port": fmt.Sprint(at.Port)}, Username: "a", Password: "b", Dial: new(net.Dialer).DialContext,
	})
	if err == nil || !strings.Contains(err.Error(), "see what answers at this port") {
		t.Error(err)
	}
}

// serveHuge lets anybody log in, and answers INFO with a text that no memory has room for.
func serveHuge(c net.Conn) {
	defer func() { _ = c.Close() }()
	buffer := make([]byte, 1024)
	for {
		n, err := c.Read(buffer)
		if err != nil {
			return
		}
		asked := strings.ToLower(string(buffer[:n]))
		answer := strings.Repeat("+OK\r\n", strings.Count("\n"+asked, "\n*"))
		switch {
		case strings.Contains(asked, "\ninfo\r"):
			answer = "$9000000000000000000\r\n"
		case strings.Contains(asked, "\nhello\r"):
			answer = "-ERR unknown command\r\n"
		}
		if _, err := io.WriteString(c, answer); err != nil {
			return
		}
	}
}
