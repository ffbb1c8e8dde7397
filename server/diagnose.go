package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/internal/stall"
	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/internal/transfertext"
	"github.com/conclave-secrets/conclave/seal"
)

// Finding is one result of Diagnose.
type Finding struct {
	// Check is "configuration", "disk", "tls", "ports", "clock", "peers", "seals" or "memory".
	Check  string `json:"check"`
	Result Result `json:"result"`
	Detail string `json:"detail"`
}

// Result classifies a Finding.
type Result string

// The results. Only a failure keeps the node from working as configured.
const (
	Passed  Result = "ok"
	Skipped Result = "skipped"
	Warning Result = "warning"
	Failed  Result = "failed"
)

// findings collects the results of one check.
type findings struct {
	check string
	all   []Finding
}

func (f *findings) add(result Result, format string, args ...any) {
	f.all = append(f.all, Finding{f.check, result, fmt.Sprintf(format, args...)})
}

// diagnosis is what all checks know of the node.
type diagnosis struct {
	cfg *Config
	// identity is nil if the node belongs to no cluster, or if unreadable says why.
	identity   *identity
	unreadable error
	running    bool
	// pid is that of the running server, or 0 if it is unknown.
	pid int
}

// Diagnose checks a node from its own machine, whether it is running, sealed or stopped. It needs
// no login, changes no data, and continues after a failure.
func Diagnose(ctx context.Context, configFile string) []Finding {
	config := findings{check: "configuration"}
	cfg, err := ReadConfig(configFile)
	if err == nil {
		config.add(Passed, "%s is valid", configFile)
	} else {
		for problem := range strings.SplitSeq(err.Error(), "\n") {
			config.add(Failed, "%s", problem)
		}
	}
	if cfg == nil || !filepath.IsAbs(cfg.DataDir) {
		config.add(Skipped, "the other checks need a readable configuration with data_dir")
		return config.all
	}
	for _, warning := range cfg.Warnings() {
		config.add(Warning, "%s", warning)
	}
	d := &diagnosis{cfg: cfg}
	d.pid, d.running = findServer(cfg.DataDir)
	d.identity, d.unreadable = loadIdentity(cfg.DataDir)
	if d.identity != nil && d.identity.ID != cfg.NodeID {
		config.add(Failed, "node_id is %s, but the data directory belongs to %s", cfg.NodeID, d.identity.ID)
	}
	checks := []struct {
		findings
		run func(context.Context, *findings)
	}{
		{findings{check: "disk"}, d.checkDisk},
		{findings{check: "disk"}, d.checkData},
		{findings{check: "disk"}, d.checkTransfer},
		{findings{check: "tls"}, d.checkTLS},
		{findings{check: "ports"}, d.checkPorts},
		{findings{check: "clock"}, d.checkClock},
		{findings{check: "peers"}, d.checkPeers},
		{findings{check: "seals"}, d.checkSeals},
		{findings{check: "memory"}, d.checkMemory},
	}
	var running sync.WaitGroup
	for i := range checks {
		running.Go(func() { checks[i].run(ctx, &checks[i].findings) })
	}
	running.Wait()
	for _, c := range checks {
		config.all = append(config.all, c.all...)
	}
	return config.all
}

// findServer asks the node's sockets. Taking the directory's lock could keep a server from
// starting.
func findServer(dataDir string) (pid int, running bool) {
	dir, err := os.Open(dataDir)
	if err != nil {
		return 0, false
	}
	defer dir.Close()
	for _, name := range []string{LocalSocket, SetupSocket} {
		// The length of a socket's path is limited.
		if c, err := net.DialTimeout("unix", fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name), time.Second); err == nil {
			defer c.Close()
			return peerPID(c.(*net.UnixConn)), true
		}
	}
	return 0, false
}

// slowSync is the duration of an fsync from which writes are noticeably slow.
const slowSync = 100 * time.Millisecond

func (d *diagnosis) checkDisk(ctx context.Context, f *findings) {
	defer d.checkCheckpointFile(ctx, f)
	dir := d.cfg.DataDir
	info, err := os.Lstat(filepath.Clean(dir))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		f.add(Warning, "%s does not exist; the server will create it and start as a new node", dir)
		return
	case err != nil:
		f.add(Failed, "%v", err)
		return
	case !info.IsDir():
		f.add(Failed, "%s is a symbolic link or a file; data_dir must be the directory itself", dir)
	case isOfFSGroup(info):
		f.add(Warning, "%s is accessible to its group; that is safe only if the group is the fsGroup of this pod", dir)
	case info.Mode().Perm()&0o077 != 0:
		f.add(Failed, "%s is accessible to other users; run: chmod 700 %[1]s", dir)
	}
	if owner := info.Sys().(*syscall.Stat_t).Uid; !isOwn(info) && !isOfFSGroup(info) {
		f.add(Warning, "%s belongs to the user %d; run the server and this command as that user, or the checks of permissions are meaningless", dir, owner)
	}
	switch free, size, err := (thisMachine{}).Space(dir); {
	case err != nil:
		f.add(Failed, "cannot determine the free space: %v", err)
	case free < reserveBytes+margin:
		f.add(Failed, "only %s are free; free up space", humanize.IBytes(uint64(free)))
	case free < min(spaceLow, size/10):
		f.add(Warning, "only %s are free", humanize.IBytes(uint64(free)))
	default:
		f.add(Passed, "%s are free", humanize.IBytes(uint64(free)))
	}
	switch took, err := timeSync(ctx, dir); {
	case err != nil:
		f.add(Failed, "cannot write to the data directory: %v", err)
	case took > slowSync:
		f.add(Warning, "the fastest of three fsyncs took %v, and every write waits for one", took.Round(time.Millisecond))
	default:
		f.add(Passed, "an fsync takes %v", took.Round(10*time.Microsecond))
	}
}

// checkTransfer asks the node, because only a leader's offer tells the size of a snapshot.
func (d *diagnosis) checkTransfer(ctx context.Context, f *findings) {
	if !d.running {
		return
	}
	node, err := socket.Client(filepath.Join(d.cfg.DataDir, LocalSocket))
	if err != nil {
		return // a node that has not joined has no such socket
	}
	defer node.Close()
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	status, _ := conclavev1.NewSysClient(node).Status(ctx, new(conclavev1.StatusRequest))
	for _, t := range status.GetTransfers() {
		if t.Receiver == d.cfg.NodeID && t.MissingBytes > 0 {
			f.add(Failed, "%s; free up space", transfertext.Describe(t))
		}
	}
}

func timeSync(ctx context.Context, dir string) (time.Duration, error) {
	took, err := stall.Run(ctx, stall.DiskLimit, func(context.Context) (time.Duration, error) { return fastestSync(dir) })
	if errors.Is(err, stall.ErrStalled) {
		err = fmt.Errorf("the disk has been stalled for %v; check the storage", stall.DiskLimit)
	}
	return took, err
}

func fastestSync(dir string) (fastest time.Duration, err error) {
	file, err := os.CreateTemp(dir, "diagnose-*")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	fastest = time.Hour
	for range 3 {
		began := time.Now()
		_, err := file.Write(make([]byte, 4096))
		if err = errors.Join(err, file.Sync()); err != nil {
			return 0, err
		}
		fastest = min(fastest, time.Since(began))
	}
	return fastest, nil
}

func (d *diagnosis) checkCheckpointFile(ctx context.Context, f *findings) {
	path := d.cfg.audit.checkpointFile
	if path == "" {
		if len(d.cfg.Seals) > 0 {
			f.add(Warning, "without audit.checkpoint_file, a seal also unseals disks that were rolled back")
		}
		return
	}
	if _, err := timeSync(ctx, filepath.Dir(path)); err != nil {
		f.add(Failed, "cannot write to the directory of audit.checkpoint_file: %v", err)
	}
	text, err := textfile.Read(path)
	if err == nil {
		_, err = audit.ParseClusterCheckpoint(text)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.add(Failed, "cannot read the checkpoint file %s: %v", path, err)
	}
}

func (d *diagnosis) checkSeals(ctx context.Context, f *findings) {
	config := seals.Config{Dir: d.cfg.sealsDir(), Load: func() (map[string]seals.Configured, error) { return d.cfg.seals, nil }}
	names := config.Names()
	results := make([]findings, len(names))
	var running sync.WaitGroup
	for i, name := range names {
		results[i].check = f.check
		running.Go(func() { d.checkSeal(ctx, &results[i], config, name) })
	}
	running.Wait()
	for _, r := range results {
		f.all = append(f.all, r.all...)
	}
	for _, name := range config.Unconfigured() {
		f.add(Failed, "%s: this node has a copy of the root key for the seal, but the configuration has no block for it; "+
			"restore the block, or run 'conclave operator seals remove %[1]s'", advice.Quote(name))
	}
	if len(d.cfg.Seals) == 0 {
		f.add(Skipped, "no seal is configured, so a cold start requires key shares")
	}
}

func (d *diagnosis) checkSeal(ctx context.Context, f *findings, config seals.Config, name string) {
	b := seal.Binding{Cluster: "none", Node: d.cfg.NodeID, Seal: name}
	if d.identity != nil {
		b.Cluster, b.Node = d.identity.Cluster, d.identity.ID
	}
	_, cannotEncrypt := config.Test(ctx, b)
	if cannotEncrypt != nil {
		f.add(Failed, "%s: %v", name, cannotEncrypt)
	}
	switch generation, err := config.OpenAny(ctx, b); {
	case errors.Is(err, seals.ErrNoFile) && cannotEncrypt == nil && d.identity == nil:
		f.add(Passed, "%s encrypts and decrypts", name)
	case errors.Is(err, seals.ErrNoFile) && cannotEncrypt == nil:
		f.add(Warning, "%s works, but this node has no copy of the root key for it; see 'conclave operator seals list'", name)
	case err == nil:
		f.add(Passed, "%s decrypts this node's copy of the root key of generation %d", name, generation)
	case cannotEncrypt == nil:
		f.add(Failed, "%s: %v", name, err)
	}
}
