// Package codec groups the codecs that need a third-party library: interopjson for .NET and
// Java peers, and protobuf. The interface and the default codec are in package transport.
package codec
