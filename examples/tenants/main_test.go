package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const wantOutput = `acme posts 500 to account 42: balance 500 on shard east
globex posts 20 to account 42: balance 20 on shard west
globex moves to the shard of acme
globex posts -500 to account 42: insufficient funds
globex posts -5 to account 42: balance 15 on shard east
acme posts -500 to account 42: balance 0 on shard east
`

func TestTwoTenantsOnTwoShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var out strings.Builder
	if err := runOn(t.Context(), pgtest.URL(pgtest.Empty(t)), &out); err != nil || out.String() != wantOutput {
		t.Errorf("got error %v and output\n%s\nwant\n%s", err, out.String(), wantOutput)
	}
}
