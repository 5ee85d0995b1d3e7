import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.PrintStream;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * A service on Apache's client. Its arguments are the name server, a user, a password and a topic.
 * It runs the commands on its input, and prints "done" after each.
 */
public class Peer {
  public static void main(String[] args) throws Exception {
    var out = new PrintStream(System.out, true, UTF_8);
    var login = new AclClientRPCHook(new SessionCredentials(args[1], args[2]));
    var producer = new DefaultMQProducer("peer", login);
    producer.setNamesrvAddr(args[0]);
    producer.setSendMsgTimeout(60_000);
    producer.setMqClientApiTimeout(60_000);
    producer.start();
    DefaultMQPushConsumer consumer = null;
    var properties = new CopyOnWriteArrayList<String>();
    for (var in = new Scanner(System.in, UTF_8); in.hasNextLine(); out.println("done")) {
      String[] words = in.nextLine().split(" ");
      switch (words[0]) {
        case "send" -> { // tag, key, text, repetitions of the text, compression
          var message = new Message(args[3], words[1], words[2], words[3].repeat(Integer.parseInt(words[4])).getBytes(UTF_8));
          message.putUserProperty("city", "\u676d\u5dde");
          properties.forEach(name -> message.putUserProperty(name, "java"));
          producer.setCompressType(CompressionType.of(words[5]));
          producer.send(message, new SelectMessageQueueByHash(), words[2]);
        }
        case "reuse" -> { // tag, then the keys for each send of one Message
          var message = new Message(args[3], words[1], "same".getBytes(UTF_8));
          for (int i = 2; i < words.length; i++) {
            message.setKeys(words[i]);
            producer.send(message);
          }
        }
        case "set" -> properties.addAll(List.of(words).subList(1, words.length)); // further properties to send and to print
        case "consume" -> { // group, tag
          consumer = new DefaultMQPushConsumer(words[1], login);
          consumer.setNamesrvAddr(args[0]);
          consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
          consumer.setAwaitTerminationMillisWhenShutdown(60_000);
          consumer.setMaxReconsumeTimes(1000);
          consumer.subscribe(args[3], words[2]);
          consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            var m = messages.get(0);
            var body = new String(m.getBody(), UTF_8);
            out.println("got " + body + " " + m.getKeys() + " " + m.getUserProperty("city") + " " + m.getQueueId()
                + " " + properties.stream().map(m::getUserProperty).toList());
            return body.equals("failing") ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
          });
          consumer.start();
        }
        default -> consumer.shutdown();
      }
    }
    System.exit(0);
  }
}
