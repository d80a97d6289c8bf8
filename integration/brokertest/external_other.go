//go:build !unix

package brokertest

import (
	"errors"
	"os/exec"
)

func startExternal(*exec.Cmd, string) (*process, error) {
	return nil, errors.New("brokertest: starting a broker needs Unix")
}
