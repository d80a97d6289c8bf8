// Command clerk runs one App of the group contest. The benchmark builds it with two versions of Daybook.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"runtime/pprof"

	"github.com/daybook-go/daybook/bench/contest/journal"
)

func main() {
	profile := flag.String("cpuprofile", "", "write a CPU profile to `file`")
	flag.Parse()
	if err := run(*profile); err != nil {
		log.Fatal(err)
	}
}

func run(profile string) error {
	if profile != "" {
		file, err := os.Create(profile)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	return journal.Serve(context.Background(), os.Getenv("DAYBOOK_DATABASE_URL"))
}
