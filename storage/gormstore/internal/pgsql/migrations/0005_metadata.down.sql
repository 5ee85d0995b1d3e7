DROP TABLE {schema}"{prefix}bus_metadata";
