package injector

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"sync"
	"time"
)

// TLSConfig serves tls.crt and tls.key of a directory, and reads them again after the kubelet has
// replaced them.
func TLSConfig(dir string) (*tls.Config, error) {
	load := func() (tls.Certificate, error) {
		return tls.LoadX509KeyPair(filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"))
	}
	first, err := load()
	if err != nil {
		return nil, fmt.Errorf("failed to read the webhook's certificate: %w", err)
	}
	var mu sync.Mutex
	current, read := &first, time.Now()
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(read) > time.Second {
			if next, err := load(); err == nil { // the two files may be of different versions for a moment
				current = &next
			}
			read = time.Now()
		}
		return current, nil
	}}, nil
}
