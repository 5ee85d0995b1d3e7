package warehouse;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.ObjectNode;

/**
 * A saga step that reserves, releases and ships stock, by the rules under "Sagas" in docs/wire-format.md.
 *
 * <p>A marker maps each settled operation to its reply. The entry has "ran" if the operation's work was done here.
 */
class Participant {
  private static final JsonMapper JSON = new JsonMapper();

  private final Connection db = DriverManager.getConnection("jdbc:h2:mem:");

  Participant() throws SQLException {
    update("CREATE TABLE markers (run VARCHAR, step VARCHAR, settled VARCHAR NOT NULL, PRIMARY KEY (run, step))");
    update("CREATE TABLE stock (item VARCHAR PRIMARY KEY, free INT NOT NULL, reserved INT NOT NULL)");
    update("INSERT INTO stock VALUES ('lamp', 2, 0)");
    db.setAutoCommit(false);
  }

  /** Commits the command's work with its marker, and returns the reply. After an exception, the broker must redeliver. */
  synchronized Optional<ObjectNode> handle(JsonNode command) throws SQLException {
    try {
      var reply = apply(command);
      db.commit();
      return reply;
    } finally {
      db.rollback();
    }
  }

  private Optional<ObjectNode> apply(JsonNode command) throws SQLException {
    String run = command.get("run").asString();
    String step = command.get("step").asString();
    var stored = query("SELECT settled FROM markers WHERE run = ? AND step = ? FOR UPDATE", run, step);
    if (stored.isEmpty()) {
      if (isPast(command.path("valid_until"))) {
        return Optional.of(reply(command, outcome("failed").put("reason", "the command has expired").put("may_have_run", true)));
      }
      update("INSERT INTO markers VALUES (?, ?, '{}')", run, step); // the primary key stops a concurrent duplicate
    }
    var marker = (ObjectNode) JSON.readTree(stored.orElse("{}"));
    var answer = settle(command, marker);
    update("UPDATE markers SET settled = ? WHERE run = ? AND step = ?", marker.toString(), run, step);
    return answer.map(fields -> reply(command, fields));
  }

  private Optional<JsonNode> settle(JsonNode command, ObjectNode marker) throws SQLException {
    String op = command.get("op").asString();
    String item = command.path("payload").asString("");
    switch (op) {
      case "action", "cancel" -> {
        if (!marker.has("action")) {
          marker.set("action", op.equals("cancel") || isPast(command.path("deadline")) ? refusal("too late") : reserve(command, item));
        }
        return Optional.of(marker.get("action"));
      }
      case "compensate" -> {
        boolean needed = marker.has("action")
            ? marker.at("/action/outcome").asString().equals("succeeded") || command.path("always").asBoolean(false)
            : command.path("action_succeeded").asBoolean(false);
        marker.putIfAbsent("action", refusal("already compensated"));
        if (needed) {
          once(marker, op, "UPDATE stock SET free = free + 1, reserved = reserved - 1 WHERE item = ?", item);
        }
        return Optional.of(outcome("succeeded"));
      }
      case "confirm" -> {
        once(marker, op, "UPDATE stock SET reserved = reserved - 1 WHERE item = ?", item);
        return Optional.of(outcome("succeeded"));
      }
      case "resolve" -> {
        String resolved = command.get("resolves").asString();
        if (marker.path(resolved).has("ran")) {
          return Optional.of(outcome("succeeded").put("op", resolved).put("already_ran", true));
        }
        marker.set(resolved, outcome("succeeded"));
        return Optional.empty();
      }
      default -> throw new IllegalArgumentException("unknown op " + op);
    }
  }

  /** Its result is the number of items that are left. */
  private ObjectNode reserve(JsonNode command, String item) throws SQLException {
    if (update("UPDATE stock SET free = free - 1, reserved = reserved + 1 WHERE item = ? AND free > 0", item) > 0) {
      int left = Integer.parseInt(query("SELECT free FROM stock WHERE item = ?", item).orElseThrow());
      return outcome("succeeded").put("result", left).put("ran", true);
    }
    if (command.path("must_succeed").asBoolean(false)) {
      throw new IllegalStateException(item + " is sold out");
    }
    return refusal("sold out");
  }

  private void once(ObjectNode marker, String op, String work, String item) throws SQLException {
    if (!marker.has(op)) {
      update(work, item);
      marker.set(op, outcome("succeeded").put("ran", true));
    }
  }

  private static ObjectNode reply(JsonNode command, JsonNode fields) {
    var reply = ((ObjectNode) command.deepCopy()).retain(List.of("saga", "id", "run", "step", "op", "retries"));
    reply.setAll((ObjectNode) fields);
    reply.remove("ran");
    return reply;
  }

  private static ObjectNode outcome(String outcome) {
    return JSON.createObjectNode().put("outcome", outcome);
  }

  private static ObjectNode refusal(String reason) {
    return outcome("refused").put("reason", reason);
  }

  private static boolean isPast(JsonNode time) {
    return time.isString() && Instant.parse(time.asString()).isBefore(Instant.now());
  }

  private int update(String sql, String... args) throws SQLException {
    try (var statement = prepare(sql, args)) {
      return statement.executeUpdate();
    }
  }

  private Optional<String> query(String sql, String... args) throws SQLException {
    try (var statement = prepare(sql, args); var rows = statement.executeQuery()) {
      return rows.next() ? Optional.of(rows.getString(1)) : Optional.empty();
    }
  }

  private PreparedStatement prepare(String sql, String... args) throws SQLException {
    var statement = db.prepareStatement(sql);
    for (int i = 0; i < args.length; i++) {
      statement.setString(i + 1, args[i]);
    }
    return statement;
  }
}
