//go:build !unix

package brokertest

import (
	"errors"
	"os/exec"
)

func keep(*exec.Cmd, string) (*running, error) {
	return nil, errors.New("brokertest: starting a broker needs Unix")
}
