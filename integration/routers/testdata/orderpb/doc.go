// Package orderpb has the generated messages, client and handler of the Connect service in package routers.
package orderpb

//go:generate protoc --go_out=. --go_opt=paths=source_relative --connect-go_out=. --connect-go_opt=paths=source_relative,package_suffix orders.proto
