package figures

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
)

// Machine describes where a figure was measured. A zero field was not recorded.
type Machine struct {
	Processor  string `json:"processor,omitempty"`
	Cores      int    `json:"cores,omitempty"`
	System     string `json:"system,omitempty"`
	PostgreSQL string `json:"postgresql,omitempty"`
	Go         string `json:"go,omitempty"`
}

// ThisMachine describes the machine of this process, with the given version of its server.
func ThisMachine(postgreSQL string) Machine {
	return Machine{
		Processor:  processor(),
		Cores:      runtime.NumCPU(),
		System:     runtime.GOOS + "/" + runtime.GOARCH,
		PostgreSQL: postgreSQL,
		Go:         strings.TrimPrefix(runtime.Version(), "go"),
	}
}

// String describes the machine for a page, and says what was not recorded.
func (m Machine) String() string {
	const unknown = "not recorded"
	if m == (Machine{}) {
		return unknown
	}
	cores := "cores " + unknown
	if m.Cores > 0 {
		cores = fmt.Sprintf("%d-core", m.Cores)
	}
	return fmt.Sprintf("%s, %s, %s, PostgreSQL %s, Go %s", cmp.Or(m.Processor, "processor "+unknown), cores,
		cmp.Or(m.System, "system "+unknown), cmp.Or(m.PostgreSQL, unknown), cmp.Or(m.Go, unknown))
}

// processor returns "" if the system does not name it. The pages then say "not recorded".
func processor() string {
	if runtime.GOOS == "darwin" {
		name, _ := exec.Command("sysctl", "-n", "machdep.cpu.brand_string").Output()
		return strings.TrimSpace(string(name))
	}
	cpuinfo, _ := os.ReadFile("/proc/cpuinfo")
	return modelName(string(cpuinfo))
}

func modelName(cpuinfo string) string {
	for line := range strings.Lines(cpuinfo) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
