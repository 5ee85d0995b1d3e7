//go:build !mainservers

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// mongoCommandTimeout allows for commands that wait for other members.
const mongoCommandTimeout = time.Minute

// mongoCommand runs a command, given as JSON, on the database admin.
func mongoCommand(ctx context.Context, address, command string) (bson.Raw, error) {
	var doc bson.D
	if err := bson.UnmarshalExtJSON([]byte(command), false, &doc); err != nil {
		return nil, err
	}
	client, err := mongo.Connect(options.Client().ApplyURI(address).SetServerSelectionTimeout(probeTimeout))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, mongoCommandTimeout)
	defer cancel()
	reply, err := client.Database("admin").RunCommand(ctx, doc).Raw()
	return reply, errors.Join(err, client.Disconnect(ctx))
}

// printMongoReply prints the reply to a command as JSON.
func printMongoReply(ctx context.Context, address, command string) error {
	reply, err := mongoCommand(ctx, address, command)
	if err == nil {
		_, err = fmt.Println(reply)
	}
	return err
}

func probeMongoDB(ctx context.Context, address string) error {
	hello, err := mongoCommand(ctx, address, `{"hello": 1}`)
	if err != nil {
		return err
	}
	parameters, err := mongoCommand(ctx, address, `{"getParameter": 1, "enableTestCommands": 1}`)
	if err != nil {
		return err
	}
	_, replicated := hello.Lookup("setName").StringValueOK()
	primary, _ := hello.Lookup("isWritablePrimary").BooleanOK()
	testCommands, _ := parameters.Lookup("enableTestCommands").BooleanOK()
	if !replicated || !primary || !testCommands {
		return errors.New("tests need the primary of a replica set, started with --setParameter enableTestCommands=1")
	}
	return nil
}
