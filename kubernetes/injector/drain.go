package injector

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/kubeprobe"
	"github.com/conclave-secrets/conclave/internal/span"
)

// A container has only one readiness probe, and a pod is ready only if all containers are. A
// sidecar therefore fails its own probe while conclave run has put a file into a shared volume.
const (
	drainContainer = "conclave-drain"
	drainVolume    = "conclave-drain"
	drainDirectory = ownDirectory + "/drain"
	// DrainPort is that of the sidecar's probe.
	DrainPort = 8219
	// drainPeriod is the period of that probe.
	drainPeriod = time.Second
	maxDrain    = time.Minute
)

var drainMount = mount{Name: drainVolume, MountPath: drainDirectory}

// DrainHandler answers the sidecar's probe.
func DrainHandler(directory string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if entries, err := os.ReadDir(directory); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		} else if len(entries) > 0 {
			http.Error(w, "the container "+entries[0].Name()+" restarts with new values", http.StatusServiceUnavailable)
		}
	})
}

func (r *request) readDrain(a *annotations) {
	if !a.has("drain") {
		return
	}
	var ok bool
	if r.drain, ok = span.Parse(a.text("drain")); !ok || r.drain <= 0 || r.drain > maxDrain {
		a.problem("drain", "use a duration of up to a minute, such as 5s")
	} else if len(r.variables) == 0 {
		a.problem("drain", "this annotation applies to variables, and the pod requests none")
	}
}

// drains reports whether a container leaves the pod's Services before its program restarts.
func (m *mutation) drains(t target) bool { return m.drain > 0 && m.getsVariables(t) && m.isService(t) }

// drainArguments returns the arguments of conclave run for a container that restarts its program.
func (m *mutation) drainArguments(t target) []string {
	return []string{"--drain=" + (drainPeriod + m.drain).String(), "--drain-file=" + drainDirectory + "/" + t.Name}
}

// probeArguments makes a container's readiness probe the check of its program.
func (m *mutation) probeArguments(t target) []string {
	if t.ReadinessProbe == nil {
		return nil
	}
	switch err := t.ReadinessProbe.ResolvePort(t.Ports); {
	case err != nil && m.drains(t):
		m.problem("the readiness probe of the container %s cannot pass: %v", t.Name, err)
	case err != nil:
		m.warnings = append(m.warnings, fmt.Sprintf("the readiness probe of the container %s checks no change of its variables: %v", t.Name, err))
		return nil
	}
	probe, _ := json.Marshal(t.ReadinessProbe) // it was decoded from JSON
	return []string{"--readiness-probe=" + literal(string(probe))}
}

// drainer returns the sidecar.
func (m *mutation) drainer() object {
	if m.pod.Spec.HostNetwork {
		m.problem("%sdrain needs port %d in the pod's own network: remove it, or hostNetwork", ownPrefix, DrainPort)
	}
	for _, t := range m.pod.containers() {
		if slices.ContainsFunc(t.Ports, func(p kubeprobe.Port) bool { return p.ContainerPort == DrainPort }) {
			m.problem("%sdrain needs port %d: give the container %s another port", ownPrefix, DrainPort, t.Name)
		}
	}
	own := drainMount
	own.ReadOnly = true
	c := m.newContainer(drainContainer, []mount{own}, imageBinary, "kubernetes", "drain-probe", drainDirectory)
	c["restartPolicy"] = "Always"
	// A slow response must not take the pod out of service.
	c["readinessProbe"] = object{"httpGet": object{"port": DrainPort}, "periodSeconds": int(drainPeriod.Seconds()), "failureThreshold": 1, "timeoutSeconds": 30}
	return c
}
