package coracle.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.boot.autoconfigure.condition.ConditionOutcome;
import org.springframework.boot.autoconfigure.condition.SpringBootCondition;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Matches unless a property binds as false. Spring's own conditions compare text, and so misread "off" and "no". */
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
@Conditional(ConditionalOnEnabled.Check.class)
public @interface ConditionalOnEnabled {
    /** The property's full name. */
    String value();

    /** Reads the property as {@link CoracleProperties} does. */
    final class Check extends SpringBootCondition {
        Check() {}

        @Override
        public ConditionOutcome getMatchOutcome(ConditionContext context, AnnotatedTypeMetadata metadata) {
            String property =
                    metadata.getAnnotations().get(ConditionalOnEnabled.class).getString("value");
            boolean isEnabled = Binder.get(context.getEnvironment())
                    .bind(property, Boolean.class)
                    .orElseGet(() -> true);
            return new ConditionOutcome(isEnabled, property + " is " + isEnabled);
        }
    }
}
