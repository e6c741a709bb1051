package coracle.spring;

import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.bind.AbstractBindHandler;
import org.springframework.boot.context.properties.bind.BindContext;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;

/** Binds the tags. They are not in {@link CoracleProperties}, because a released record cannot get new components. */
public final class TagSettings {
    private TagSettings() {}

    /** Returns the tags of the application's own instance. */
    public static List<String> registered(Binder binder) {
        return registered(binder, BindHandler.DEFAULT);
    }

    private static List<String> registered(Binder binder, BindHandler handler) {
        return binder.bind("coracle.registration.tags", Bindable.listOf(String.class), handler)
                .orElseGet(List::of);
    }

    /** Returns the tags that discovery requires, by service. */
    public static Map<String, String[]> required(Binder binder) {
        return required(binder, BindHandler.DEFAULT);
    }

    private static Map<String, String[]> required(Binder binder, BindHandler handler) {
        return binder.bind("coracle.discovery.tags", Bindable.mapOf(String.class, String[].class), handler)
                .orElseGet(Map::of);
    }

    /** Shows the tags to the handler that rejects unknown properties. */
    static BindHandler accept(BindHandler strict) {
        return new AbstractBindHandler(strict) {
            @Override
            public <T> @Nullable Bindable<T> onStart(
                    ConfigurationPropertyName name, Bindable<T> target, BindContext context) {
                if (target.getType().toClass() == CoracleProperties.class) {
                    registered(context.getBinder(), strict);
                    required(context.getBinder(), strict);
                }
                return super.onStart(name, target, context);
            }
        };
    }
}
