// Package finepb holds generated messages for the tests of package protobuf.
package finepb

//go:generate protoc --go_out=. --go_opt=paths=source_relative fine.proto
