// Command shopd runs one process of the group cost. The benchmark builds it with two versions of Daybook.
package main

import (
	"context"
	"log"

	"github.com/daybook-go/daybook/bench/service"
)

func main() {
	if err := service.Serve(context.Background()); err != nil {
		log.Fatal(err)
	}
}
