package coracle.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.errors.CoracleException;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.ProblemException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeoutException;

/** Speaks the protocol in api/conformance/README.md, and runs each command on its own thread. */
public final class Driver {
    private Driver() {}

    public static void main(String[] arguments) throws IOException {
        Commands commands = switch (arguments[0]) {
            case "sync" -> new BlockingCommands();
            case "async" -> new AsyncCommands();
            default -> throw new IllegalArgumentException("the variant is sync or async, not " + arguments[0]);
        };

        var capabilities = List.of("cancel_acquire", "mirror", "health_check", "ignore_cancel", "fan_in");
        Command.print(Map.of("hello", "java-" + arguments[0], "capabilities", capabilities));

        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            var command = new Command(line);
            commands.remember(command);
            var thread = new Thread(() -> {
                try {
                    command.reply("ok", commands.run(command));
                } catch (Exception error) {
                    command.reply("error", describe(error));
                }
            });
            // A command that is still running at the end of the input must not keep the process alive.
            thread.setDaemon(true);
            thread.start();
        }
    }

    private static Map<String, Object> describe(Throwable thrown) {
        Throwable error =
                thrown instanceof CompletionException && thrown.getCause() != null ? thrown.getCause() : thrown;
        var trace = new StringWriter();
        error.printStackTrace(new PrintWriter(trace));
        var description = new HashMap<String, Object>(Map.of("kind", "other", "message", trace.toString()));

        if (error instanceof CancellationException
                || error instanceof TimeoutException
                || error instanceof InterruptedCallException
                || error instanceof InterruptedException) {
            description.put("kind", "cancelled");
        } else if (error instanceof CoracleException typed) {
            String name = error.getClass().getSimpleName().replace("Exception", "");
            description.put("kind", name.replaceAll("(?<=.)([A-Z])", "_$1").toLowerCase(Locale.ROOT));
            description.put("effect", typed.effect().name().toLowerCase(Locale.ROOT));
        }
        if (error instanceof ProblemException problem) {
            description.put("code", problem.code());
            description.put("members", problem.members());
        }
        return description;
    }
}
