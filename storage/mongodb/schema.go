package mongodb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// The names of indexes end with the number of the migration that has added them.
const (
	indexID        = "_id_"
	indexQueue     = "queue_v1"
	indexOrdered   = "ordered_v1"
	indexStatus    = "status_v1"
	indexRetrying  = "retrying_v1"
	indexExpires   = "expires_v1"
	indexIdentity  = "identity_v1"
	indexUnmatched = "unmatched_v1"
	indexSagaDue   = "due_v1"
)

// migration is a step of the schema. A released one is never edited: a changed index gets a
// new step and a new name, so that instances of both releases find theirs.
type migration struct {
	id          string
	collections []collectionSchema
}

type collectionSchema struct {
	*mongo.Collection

	indexes []index
}

// index is an index as the server describes it.
type index struct {
	Name    string `bson:"name"`
	Key     bson.D `bson:"key"`
	Unique  bool   `bson:"unique"`
	Partial bson.D `bson:"partialFilterExpression"`

	Hidden    bool     `bson:"hidden"`
	Collation bson.Raw `bson:"collation"`
	TTL       *float64 `bson:"expireAfterSeconds"`
}

// partial returns an index of the documents that have a field.
func partial(name, field string, key ...string) index {
	return index{Name: name, Key: fields(key...), Partial: bson.D{{Key: field, Value: bson.D{{Key: "$exists", Value: true}}}}}
}

func (s *Store) schema() []migration {
	retrying := partial(indexRetrying, "due", "version", "seq")
	retrying.Partial = append(retrying.Partial, bson.E{Key: "status", Value: 3})
	messages := []index{
		partial(indexQueue, "queue", "queue", "due", "seq"),
		partial(indexOrdered, "ordered", "ordered", "key", "seq", "owner"),
		partial(indexExpires, "expires", "version", "expires"),
		{Name: indexStatus, Key: fields("version", "status", "seq")},
		retrying,
	}
	return []migration{{"messages_v1", []collectionSchema{
		{s.outbox.Collection, messages},
		{s.inbox.Collection, slices.Concat(messages, []index{
			{Name: indexIdentity, Key: fields("version", "group", "subscriber", "topic", "message_id"), Unique: true},
			partial(indexUnmatched, "unmatched", "unmatched", "seq"),
		})},
		{s.chunks, nil},
		{s.instances, []index{{Name: "ended_v1", Key: fields("ended")}}},
		{s.locks, nil},
		{s.metadata, []index{partial(indexExpires, "expires", "expires")}},
	}}}
}

func (s *Store) sagaSchema() []migration {
	return []migration{{"sagas_v1", []collectionSchema{{s.sagas, []index{
		partial(indexStatus, "status", "status", "run"),
		partial("definition_v1", "status", "status", "_id.name", "definition"),
		partial(indexSagaDue, "due", "due"),
		partial(indexExpires, "expires", "expires"),
	}}}}}
}

// Migrate implements storage.Migrator. It creates the collections and indexes that are missing,
// and records each step. If nothing is missing, it needs no privilege to create anything.
func (s *Store) Migrate(ctx context.Context) error {
	return s.do(ctx, "migrate", func(ctx context.Context) error { return s.migrate(ctx, s.schema()) })
}

func (s *Store) migrate(ctx context.Context, steps []migration) error {
	if err := s.checkServer(ctx); err != nil {
		return err
	}
	for _, step := range steps {
		diff, err := s.compare(ctx, step)
		if err != nil {
			return err
		}
		if len(diff.conflicts) > 0 {
			return schemaError(diff.conflicts)
		}
		if len(diff.absent) == 0 {
			continue
		}
		for _, c := range diff.absent {
			if err := s.create(ctx, c); err != nil {
				return fmt.Errorf("create %s and its indexes: %w", c.Name(), err)
			}
		}
		if _, err := s.migrations.UpdateByID(ctx, step.id, bson.M{"$currentDate": bson.M{"applied": true}}, options.UpdateOne().SetUpsert(true)); err != nil {
			return fmt.Errorf("record %s: %w", step.id, err)
		}
	}
	return nil
}

func (s *Store) create(ctx context.Context, c collectionSchema) error {
	if len(c.indexes) == 0 { // a transaction with a snapshot cannot create it
		if err := s.db.CreateCollection(ctx, c.Name()); !hasCode(err, codeNamespaceExists) {
			return err
		}
		return nil
	}
	_, err := c.Indexes().CreateMany(ctx, mapped(c.indexes, func(i index) mongo.IndexModel {
		opts := options.Index().SetName(i.Name)
		if i.Unique {
			opts.SetUnique(true)
		}
		if i.Partial != nil {
			opts.SetPartialFilterExpression(i.Partial)
		}
		return mongo.IndexModel{Keys: i.Key, Options: opts}
	}), options.CreateIndexes().SetCommitQuorumMajority()) // by default it would wait for a member that is down
	return err
}

// difference is what separates the database from a migration.
type difference struct {
	absent    []collectionSchema // with only the indexes that are missing
	conflicts []string           // what Migrate cannot repair
}

func (s *Store) compare(ctx context.Context, step migration) (diff difference, err error) {
	names := mapped(step.collections, func(c collectionSchema) string { return c.Name() })
	specs, err := s.db.ListCollectionSpecifications(ctx, bson.M{"name": in(names)})
	if err != nil {
		return diff, fmt.Errorf("list collections: %w", err)
	}
	if diff.conflicts, err = s.misplaced(ctx, specs); err != nil {
		return diff, err
	}
	for _, c := range step.collections {
		i := slices.IndexFunc(specs, func(spec mongo.CollectionSpecification) bool { return spec.Name == c.Name() })
		if i < 0 {
			diff.absent = append(diff.absent, c)
			continue
		}
		if option := unusableOption(specs[i]); option != "" {
			diff.conflicts = append(diff.conflicts, fmt.Sprintf("%s was created with %s; let Migrate create it, or choose another CollectionPrefix", c.Name(), option))
			continue
		}
		cursor, err := c.Indexes().List(ctx)
		present, err := collect(decoded[index](ctx, cursor, err))
		if err != nil {
			return diff, fmt.Errorf("list the indexes of %s: %w", c.Name(), err)
		}
		restoring, err := s.isBeingRestored(ctx, c, present)
		if err != nil {
			return diff, fmt.Errorf("read %s: %w", c.Name(), err)
		}
		if restoring {
			diff.conflicts = append(diff.conflicts, c.restoreConflict())
			continue
		}
		diff.compareIndexes(c, present)
	}
	return diff, nil
}

// isBeingRestored reports whether a collection has documents but none of its indexes. Migrate creates a collection
// together with its indexes, whereas mongorestore builds them last. An inbox that is still being filled would
// not recognize the duplicates of the rest.
func (s *Store) isBeingRestored(ctx context.Context, c collectionSchema, present []*index) (bool, error) {
	hasIndex := slices.ContainsFunc(present, func(i *index) bool { return i.Name != indexID })
	if hasIndex || len(c.indexes) == 0 {
		return false, nil
	}
	filter := bson.M{}
	if c.Collection == s.outbox.Collection { // a Publish before the first Start creates it too, but finishes no message
		filter["expires"] = bson.M{"$exists": true}
	}
	err := c.FindOne(ctx, filter, options.FindOne().SetProjection(bson.M{"_id": 1})).Err()
	if errors.Is(err, mongo.ErrNoDocuments) {
		return false, nil
	}
	return err == nil, err
}

// restoreConflict gives the command for one index, after which Migrate creates the others.
func (c collectionSchema) restoreConflict() string {
	first := c.indexes[0]
	spec := bson.D{{Key: "name", Value: first.Name}, {Key: "key", Value: first.Key}}
	if first.Partial != nil {
		spec = append(spec, bson.E{Key: "partialFilterExpression", Value: first.Partial})
	}
	command, _ := bson.MarshalExtJSON(bson.D{{Key: "createIndexes", Value: c.Name()}, {Key: "indexes", Value: bson.A{spec}}}, false, false) // it has only plain values
	return fmt.Sprintf("%s has documents but no indexes, as during mongorestore; let the restore finish, "+
		"or if none is running, run `db.runCommand(%s)` and then Migrate", c.Name(), command)
}

// unusableOption names an option that would lose messages, or make different ids equal.
func unusableOption(spec mongo.CollectionSpecification) string {
	for _, option := range []string{"capped", "collation", "viewOn", "timeseries", "clusteredIndex"} {
		if v := spec.Options.Lookup(option); !v.IsZero() && (v.Type != bson.TypeBoolean || v.Boolean()) {
			return "the option " + option
		}
	}
	return ""
}

func (diff *difference) compareIndexes(c collectionSchema, present []*index) {
	conflict := func(i *index, problem string) {
		diff.conflicts = append(diff.conflicts, fmt.Sprintf("the index %s of %s %s", i.Name, c.Name(), problem))
	}
	c.indexes = slices.Clone(c.indexes)
	for _, got := range present {
		n := slices.IndexFunc(c.indexes, func(want index) bool { return want.Name == got.Name })
		switch {
		case got.TTL != nil:
			conflict(got, "deletes documents that may still have work; drop it, since the bus deletes expired ones")
		case n >= 0 && got.definition() != c.indexes[n].definition():
			conflict(got, "is hidden or has another definition; drop it and run Migrate")
		}
		if n >= 0 {
			c.indexes = slices.Delete(c.indexes, n, n+1)
		}
	}
	if len(c.indexes) > 0 {
		diff.absent = append(diff.absent, c)
	}
}

// definition ignores the types of numbers, which a shell or a restore can change.
func (i *index) definition() string {
	var text func(v any) string
	text = func(v any) string {
		if d, ok := v.(bson.D); ok {
			return fmt.Sprint(mapped(d, func(e bson.E) string { return e.Key + ":" + text(e.Value) }))
		}
		return fmt.Sprint(v)
	}
	return fmt.Sprint(text(i.Key), text(i.Partial), i.Unique, i.Hidden, len(i.Collation))
}

func (s *Store) checkSchema(ctx context.Context, steps []migration) error {
	var problems []string
	for _, step := range steps {
		diff, err := s.compare(ctx, step)
		if err != nil {
			return err
		}
		problems = append(problems, diff.conflicts...)
		if len(diff.absent) > 0 {
			absent := mapped(diff.absent, func(c collectionSchema) string {
				return fmt.Sprint(c.Name(), " ", mapped(c.indexes, func(i index) string { return i.Name }))
			})
			problems = append(problems, fmt.Sprintf("migration %s is not applied (Migrate, MigrateSagas or MigrateSchedules applies it): missing are %s", step.id, strings.Join(absent, ", ")))
		}
	}
	if len(problems) > 0 {
		return schemaError(problems)
	}
	return nil
}

func schemaError(problems []string) error {
	return fmt.Errorf("%w: %s", ErrSchema, strings.Join(problems, "; "))
}
